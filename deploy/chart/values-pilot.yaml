# A small pilot on three machines with 2 cores and 8 GiB each. Pass this file to Helm before your own values.
# Payments survive the loss of a machine. The API edge, the console and the other single pods pause until they move.
node:
  storage: {size: 10Gi}  # Helm cannot change this later. Choose a storage class whose volumes can be expanded.
  resources: {requests: {cpu: 500m}}
fraud:
  resources: {requests: {cpu: 100m}}
edge:
  resources: {requests: {cpu: 200m}}
sms:
  storage: {size: 2Gi}
  resources: {requests: {cpu: 50m}}
api:
  replicas: 1
  resources: {requests: {cpu: 100m}}
connectors:
  resources: {requests: {cpu: 50m}}
review:
  replicas: 1
  resources: {requests: {cpu: 200m}}
backup:
  storage: {size: 25Gi}
