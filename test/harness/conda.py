"""Programs that Debian lacks, from conda-forge."""

import pathlib
import shutil
import subprocess

from mesh import ROOT, Failed, making


def program(name: str, package: str) -> pathlib.Path:
    """The program of this name, which is installed below build/conda when it is first needed."""
    folder = ROOT / "build/conda" / name
    with making(folder):
        if not (folder / "bin" / name).exists():
            if not shutil.which("micromamba"):
                raise Failed(f"{name} comes from conda-forge, by micromamba, which is missing")
            subprocess.run(["micromamba", "create", "-qy", "-p", folder, "-c", "conda-forge", package], check=True)
    return folder / "bin" / name
