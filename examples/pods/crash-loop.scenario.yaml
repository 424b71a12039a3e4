# Scenario for crash-loop.yaml: the container fails six times, then succeeds.
until: 15m
containers:
  flaky:
    image: {takes: 3s}
    runs:
    - {for: 4s, exit: 3}
    - {for: 4s, exit: 3}
    - {for: 4s, exit: 3}
    - {for: 4s, exit: 3}
    - {for: 4s, exit: 3}
    - {for: 4s, exit: 3}
    - {for: 3m, exit: 0}
