# A mesh on PostgreSQL. README.md explains the Secret that it needs.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - deployment.yaml
  - services.yaml
  - disruption-budget.yaml
  # Needs the Prometheus Operator.
  # - pod-monitor.yaml
  # Needs KEDA, and a Prometheus that scrapes the pods.
  # - scaled-object.yaml

# The ConfigMap's name contains a hash, so a change to the file replaces the pods.
configMapGenerator:
  - name: meshwork
    files: [node.toml]

# Build deploy/Dockerfile, push the image, and name it here.
images:
  - name: meshwork
    newName: registry.example/meshwork
    newTag: 0.2.0
