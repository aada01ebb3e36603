# The sidebar, in the order of docs/README.md. A page that is missing here fails the build.
root: README
subtrees:
  - caption: Start
    entries:
      - file: docs/README
      - file: docs/tutorial
      - file: examples/README
  - caption: Guides
    entries:
      - file: docs/guides/library
      - file: docs/guides/hold
      - file: docs/guides/commands
      - file: docs/guides/files
      - file: docs/guides/transactions
      - file: docs/guides/effects
      - file: docs/guides/tasks
      - file: docs/guides/queue
  - caption: Applications
    entries:
      - file: docs/guides/applications
      - file: docs/guides/django
      - file: docs/guides/testing-handlers
      - file: docs/guides/agents
      - file: docs/guides/tools
      - file: docs/guides/langgraph
  - caption: Operations
    entries:
      - file: docs/operations/troubleshooting
      - file: docs/guides/services
      - file: docs/operations/sqlite
      - file: docs/guides/postgresql
      - file: docs/operations/dashboard
      - file: docs/operations/monitoring
      - file: docs/operations/backup-and-restore
      - file: docs/operations/upgrade
  - caption: Concepts
    entries:
      - file: docs/concepts/contract
      - file: docs/concepts/leases-and-fencing
  - caption: Reference
    entries:
      - file: docs/reference/api
      - file: docs/reference/leases
      - file: docs/reference/leasekit
      - file: docs/reference/tasks
      - file: docs/reference/coroutines
      - file: docs/reference/sql
      - file: docs/reference/django
      - file: docs/reference/dashboard
      - file: docs/reference/agents
      - file: docs/reference/langgraph
      - file: docs/reference/testing
      - file: docs/reference/stores
      - file: docs/reference/cli
      - file: docs/reference/job-states
      - file: docs/reference/events
      - file: docs/reference/input
      - file: docs/reference/schemas
      - file: docs/reference/limits
  - caption: For other readers
    entries:
      - file: docs/contributing/audit
      - file: docs/reference/experiment
      - file: benchmarks/README
      - file: benchmarks/survey/README
      - file: benchmarks/survey/details
      - file: docs/guides/other-stores
      - file: docs/contributing/architecture
      - file: docs/contributing/testing
      - file: experiment/README
      - file: experiment/web/README
      - file: tests/README
      - file: tests/faults/crash/README
      - file: tests/records/dumps/README
      - file: tools/README
