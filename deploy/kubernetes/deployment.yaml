apiVersion: apps/v1
kind: Deployment
metadata:
  name: meshwork
  labels: {app.kubernetes.io/name: meshwork}
spec:
  # Remove this line if you use scaled-object.yaml.
  replicas: 3
  selector:
    matchLabels: {app.kubernetes.io/name: meshwork}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 25%}
  template:
    metadata:
      labels: {app.kubernetes.io/name: meshwork}
    spec:
      # 5 s for preStop, 30 s for drain_limit, and 30 s for cancel_grace and a database that is unavailable.
      terminationGracePeriodSeconds: 65
      automountServiceAccountToken: false
      # The variables of services would start with MESHWORK_, as settings do.
      enableServiceLinks: false
      # Makes the pause container process 1, which reaps the processes that job commands leave behind.
      shareProcessNamespace: true
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        # The Secret's files belong to root, and the node reads them through this group.
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: meshwork}
      containers:
        - name: meshwork
          image: meshwork
          args:
            - node
            - --config=/etc/meshwork/settings/node.toml
            - --log-format=json
            # With IPv6, write [$(POD_IP)] and [::].
            - --bind=$(POD_IP):7946
            - --steal-bind=$(POD_IP):7947
            - --http=0.0.0.0:9464
            - --http-token-file=/etc/meshwork/secrets/operator.token
            - --http-read-token-file=/etc/meshwork/secrets/read.token
            # Probes and scrapes use the pod's IP address, which is always allowed. These are the names of
            # the service. Add the host name of an Ingress here.
            - --http-host=meshwork
            - --http-host=meshwork.$(POD_NAMESPACE)
            - --http-host=meshwork.$(POD_NAMESPACE).svc
            - --http-host=meshwork.$(POD_NAMESPACE).svc.cluster.local
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: MESHWORK_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # Commands such as `meshwork jobs` read these two as well, so they work with `kubectl exec`.
            - name: MESHWORK_STORE
              valueFrom: {secretKeyRef: {name: meshwork, key: database.url}}
            - name: MESHWORK_PASSWORD_FILE
              value: /etc/meshwork/secrets/database.password
          ports:
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
            - {name: gossip-tcp, containerPort: 7946}
            - {name: steal, containerPort: 7947}
            - {name: http, containerPort: 9464}
          # The node answers once it has opened the database. Ten minutes allow for a migration.
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 120
          # This passes during a database outage. It takes twice stall_limit to fail, so that the node can
          # first detect a blocked handler itself and record the crash.
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 12
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          lifecycle:
            # An idle node exits at once, before the service has stopped sending requests to it.
            preStop:
              exec: {command: [sleep, "5"]}
          resources:
            requests: {cpu: 500m, memory: 256Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: settings, mountPath: /etc/meshwork/settings, readOnly: true}
            # Do not use subPath, with which a rotated key or password would never arrive.
            - {name: secrets, mountPath: /etc/meshwork/secrets, readOnly: true}
            # Holds the node's control socket.
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: settings
          configMap: {name: meshwork}
        - name: secrets
          # This is 0440. The node refuses the default of 0644, and group-readable files if it runs as root.
          secret: {secretName: meshwork, defaultMode: 288}
        - name: tmp
          emptyDir: {sizeLimit: 256Mi}
