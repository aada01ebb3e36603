"""Run one of Django's commands on this project."""

import os
import sys
from pathlib import Path

from django.core.management import execute_from_command_line

if __name__ == "__main__":
    package = Path(__file__).resolve().parent
    sys.path.insert(0, str(package.parent))
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", f"{package.name}.settings")
    execute_from_command_line()
