# A pod for running `kibubu` inside the cluster's network. Start it only when needed. It keeps keys in memory.
apiVersion: apps/v1
kind: Deployment
metadata: {name: desk}
spec:
  replicas: 0
  selector: {matchLabels: {app: desk}}
  template:
    {{- include "kibubu.pod" (dict "root" . "name" "desk" "labels" (dict "app" "desk")) | nindent 4 }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      containers:
        - name: desk
          image: {{ include "kibubu.image" (dict "root" . "name" "node") }}
          command: [sleep, infinity]
          workingDir: /tmp
          {{- $env := list (dict "name" "KIBUBU_CLUSTER" "value" "/tmp/cluster.toml") }}
          {{- include "kibubu.envAndProbes" (dict "root" . "name" "desk" "env" $env) | nindent 10 }}
          volumeMounts: [{name: tmp, mountPath: /tmp}]
          {{- include "kibubu.confined" . | nindent 10 }}
      volumes: [{name: tmp, emptyDir: {medium: Memory}}]
