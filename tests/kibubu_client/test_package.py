"""What `import kibubu_client` alone gives."""

import subprocess
import sys


def test_its_modules_are_attributes_although_they_are_imported_late() -> None:
    program = "import kibubu_client as k; assert k.records.pack_transfer and not hasattr(k, 'nothing')"
    subprocess.run([sys.executable, "-c", program], check=True)
