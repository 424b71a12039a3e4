# A Job that adds up the consumption of three shifts, and succeeds at its first attempt.
apiVersion: batch/v1
kind: Job
metadata: {name: daily-total}
spec:
  template:
    spec:
      containers:
      - name: sum
        image: alpine:3.22
        command:
        - sh
        - -c
        - |
          total=0
          for kwh in 412 388 97; do total=$((total + kwh)); done
          echo "$total kWh"
      restartPolicy: OnFailure
