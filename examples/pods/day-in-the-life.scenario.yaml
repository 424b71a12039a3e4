# Scenario for day-in-the-life.yaml: a series of failures, followed by a graceful deletion.
delete:
- {at: 172s}
containers:
  migrate:
    image: {takes: 3s}
    runs:
    - {for: 4s, exit: 1}                        # the database is not up yet
    - {for: 5s}
  shop:
    image: {takes: 4s}
    runs:
    - {for: 30s, trap: OutOfMemory}             # restarts immediately
    - {for: 12s, exit: 1}                       # restarts after 10 s
    - {}
    onStop: {takes: 4s}                         # handles SIGTERM
    probes:
      startup: {fails: [{to: 3s, since: start}]}
      readiness: {fails: [{from: 96s, to: 107s}]}
      liveness: {fails: [{from: 119s, to: 128s}]}
