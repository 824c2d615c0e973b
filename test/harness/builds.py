"""Programs that tests need besides weft. Each is built below build/ when it is first needed."""

import hashlib
import pathlib
import shutil
import subprocess

from mesh import APPS, ROOT, Failed, making


def compiled(source: pathlib.Path, name: str, *flags: str) -> pathlib.Path:
    """build/NAME, from one file of C."""
    out = ROOT / "build" / name

    def is_current() -> bool:
        return out.exists() and out.stat().st_mtime >= source.stat().st_mtime

    if not is_current():
        with making(out):
            if not is_current():
                fresh = out.with_name(f"{name}.new")
                subprocess.run(["cc", "-O2", "-Wall", "-o", fresh, source, *flags], check=True)
                fresh.replace(out)
    return out


def built(name: str, *commands: list) -> pathlib.Path:
    """A copy of test/apps/NAME, in which the commands have run since the sources last changed."""
    folder, sources = ROOT / "build/apps" / name, sorted((APPS / name).iterdir())
    stamp = folder / hashlib.sha256(b"".join(source.read_bytes() for source in sources)).hexdigest()
    with making(folder):
        if not stamp.exists():
            shutil.rmtree(folder, ignore_errors=True)
            shutil.copytree(APPS / name, folder)
            for command in commands:
                done = subprocess.run(command, cwd=folder, capture_output=True, text=True)
                if done.returncode:
                    raise Failed(f"{command[0]} in {folder}: {(done.stdout + done.stderr)[-2000:]}")
            stamp.touch()
    return folder
