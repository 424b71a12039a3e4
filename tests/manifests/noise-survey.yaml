# A Job that runs until it is stopped. Its shell does not handle SIGTERM.
apiVersion: batch/v1
kind: Job
metadata: {name: noise-survey}
spec:
  template:
    spec:
      containers:
      - name: microphone
        image: busybox:1.37
        command:
        - sh
        - -c
        - |
          hours=48
          echo "recording for $hours hours"
          sleep $((hours * 60 * 60))
      restartPolicy: OnFailure
