# docs/operate/hosts/containers.md
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: kibubu
resources: [namespace.yaml, node.yaml, fraud.yaml, edge.yaml, desk.yaml]
images:  # set these to your registry
  - {name: kibubu-node, newName: registry.example.org/kibubu-node, newTag: 0.4.0}
  - {name: kibubu-fraud, newName: registry.example.org/kibubu-fraud, newTag: 0.4.0}
  - {name: kibubu-edge, newName: registry.example.org/kibubu-edge, newTag: 0.4.0}
