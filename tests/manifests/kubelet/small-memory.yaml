# A board with little RAM reserves what its pods request, and throttles them early.
kind: KubeletConfiguration
apiVersion: kubelet.config.k8s.io/v1beta1
memoryReservationPolicy: TieredReservation
memoryThrottlingFactor: 0.75
