# A pod for running `kibubu` inside the cluster's network. Start it only when needed. It keeps keys in memory.
apiVersion: apps/v1
kind: Deployment
metadata: {name: desk}
spec:
  replicas: 0
  selector: {matchLabels: {app: desk}}
  template:
    metadata: {labels: {app: desk, app.kubernetes.io/part-of: kibubu}}
    spec:
      {{- include "kibubu.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      containers:
        - name: desk
          image: {{ include "kibubu.image" (dict "root" . "name" "node") }}
          command: [sleep, infinity]
          workingDir: /tmp
          env: [{name: KIBUBU_CLUSTER, value: /tmp/cluster.toml}]
          volumeMounts: [{name: tmp, mountPath: /tmp}]
          {{- include "kibubu.confined" . | nindent 10 }}
      volumes: [{name: tmp, emptyDir: {medium: Memory}}]
