# A measurement that fails. A second attempt would only drain the battery further.
apiVersion: v1
kind: Pod
metadata: {name: battery-check}
spec:
  containers:
  - name: voltmeter
    image: busybox
    command:
    - sh
    - -c
    - |
      millivolts=2870
      echo "$millivolts mV under load"
      test "$millivolts" -ge 3100
  restartPolicy: Never
