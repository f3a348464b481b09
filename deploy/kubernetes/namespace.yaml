apiVersion: v1
kind: Namespace
metadata:
  name: kibubu
  labels: {pod-security.kubernetes.io/enforce: restricted}
