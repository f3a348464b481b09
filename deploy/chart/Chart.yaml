apiVersion: v2
name: kibubu
description: A mobile-money platform. Install one release in each namespace (docs/operate/hosts/containers.md).
version: 0.4.0
appVersion: 0.4.0
kubeVersion: ">=1.31.0-0"
