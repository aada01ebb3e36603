"""Entry point of a worker process, which runs until its standard input is closed.

The consumers of a service round run until SIGTERM instead, and those of a run without faults until
the queue is empty.
"""

import ctypes
import faulthandler
import json
import os
import select
import signal
import sys
import threading
import traceback
from contextlib import closing

from tests.faults.stress import healthy_worker, service, workloads
from tests.faults.stress.config import CONSUMER_ROLES, SERVICE_ROLES, RoundConfig
from tests.faults.stress.records import Log

PR_SET_PDEATHSIG = 1


def should_stop():
    readable, _, _ = select.select([sys.stdin], [], [], 0)
    return bool(readable)


def abort(failure):
    """Exit on an exception in any thread or finalizer, including those of the library."""
    traceback.print_exception(failure.exc_value)
    sys.stderr.flush()
    os._exit(1)


def main(role, name, config_json, options_json):
    # Do not outlive a killed supervisor, even when suspended or hung.
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
    faulthandler.enable()
    threading.excepthook = sys.unraisablehook = abort

    config = RoundConfig(**json.loads(config_json))
    if role == "healthy":
        healthy_worker.run(config, name, **json.loads(options_json))
        return
    module = service if role in SERVICE_ROLES else workloads
    if role == "setup":
        module.create_database(config)
        return
    if role in CONSUMER_ROLES:
        module.consume(role, config, name, **json.loads(options_json))
        return
    workload_classes = module.THREADS_BY_ROLE[role]

    def run_thread(index):
        with closing(Log(config.directory, f"{name}.{index}")) as log:
            workload = workload_classes[index](config, log, should_stop)
            while not should_stop():
                workload.step()
                if role not in SERVICE_ROLES and module.is_quiet_period():
                    workload.pause(0.1)

    threads = [
        threading.Thread(target=run_thread, args=(index,), daemon=True)
        for index in range(1, len(workload_classes))
    ]
    for thread in threads:
        thread.start()
    run_thread(0)
    for thread in threads:
        thread.join()


if __name__ == "__main__":
    main(*sys.argv[1:])
