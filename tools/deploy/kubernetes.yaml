# Three peers. They need the secret of kubernetes-secret.yaml; see docs/rings/deploy.md.
apiVersion: v1
kind: Service
metadata:
  name: ringreduce-peers # peers find each other by this name
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: ringreduce
  ports:
    - {name: control, port: 7700}
    - {name: bulk, port: 7701}
---
apiVersion: v1
kind: Service
metadata:
  name: ringreduce # clients use this name; it lists ready peers only
spec:
  clusterIP: None
  selector:
    app.kubernetes.io/name: ringreduce
  ports:
    - {name: control, port: 7700}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ringreduce
spec:
  maxUnavailable: 1 # two replicas survive one loss at a time
  selector:
    matchLabels:
      app.kubernetes.io/name: ringreduce
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ringreduce
spec:
  serviceName: ringreduce-peers
  replicas: 3
  podManagementPolicy: Parallel # no peer has to wait for another; updates still go one by one
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: ringreduce
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ringreduce
    spec:
      terminationGracePeriodSeconds: 30 # a peer drains for at most 20 s
      enableServiceLinks: false # they could set RINGREDUCE_PORT, which is an option
      automountServiceAccountToken: false # tasks run users' code
      shareProcessNamespace: true # the pause container reaps processes that killed tasks leave behind
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: ringreduce
      containers:
        - name: peer
          image: ringreduce:0.15.0 # replace it with the name in your registry
          env:
            - {name: PEERS_DNS_NAME, value: ringreduce-peers}
            - {name: RINGREDUCE_LOG_FORMAT, value: json}
            - name: RINGREDUCE_ADVERTISE
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
            - name: RINGREDUCE_TOKEN
              valueFrom:
                secretKeyRef: {name: ringreduce, key: token}
          ports:
            - {name: control, containerPort: 7700}
            - {name: bulk, containerPort: 7701}
          resources: # a peer takes its slots and its tasks' memory from the limits
            limits: {cpu: "2", memory: 4Gi}
          startupProbe:
            exec:
              command: [ringreduce, health, --live]
            periodSeconds: 5
            timeoutSeconds: 10
            failureThreshold: 60
          readinessProbe:
            exec:
              command: [ringreduce, health]
            timeoutSeconds: 10
          livenessProbe:
            exec:
              command: [ringreduce, health, --live]
            periodSeconds: 30
            timeoutSeconds: 10
            failureThreshold: 4
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /var/lib/ringreduce}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tmp, emptyDir: {}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 50Gi}
