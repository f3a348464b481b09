# The chart's values that produce the manifests in this folder. Pass this file to Helm, before your own values, to let
# the chart take over a cluster that was installed from here.
node: {singleStatefulSet: true}
edge: {replicas: 1}  # More edges need Redis.
sms: {replicas: 0}
api: {replicas: 0}
connectors: {replicas: 0}
review: {replicas: 0}
backup: {enabled: false}
networkPolicy: {enabled: false}
prometheus: {enabled: false}
