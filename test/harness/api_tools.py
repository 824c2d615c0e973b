"""openapi-generator with the programs of test/apps/generated_client, and schemathesis. Each is built once."""

import pathlib

from grpc_peers import built, run
from mesh import APPS, PYTHON
from openapi import REFERENCE

GENERATOR = "org.openapitools:openapi-generator-cli:7.27.0"
COPY_JAR = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy"
# As docs/reference/http-api.md has them.
PROPERTIES = (
    "disallowAdditionalPropertiesIfNotPresent=false,enumUnknownDefaultCase=true,useOneOfDiscriminatorLookup=true"
)
CLIENT_PACKAGES = ("pydantic==2.14.3", "urllib3==2.8.0", "python-dateutil==2.9.0.post0", "lazy-imports==1.2.0")
SCHEMATHESIS_PACKAGES = ("schemathesis==4.32.5", "hypothesis==6.170.15")
SOURCES = APPS / "generated_client"
DESCRIPTIONS = [REFERENCE / f"openapi-{api}.json" for api in ("server", "agent")]


def python_with(name: str, packages: tuple[str, ...]) -> pathlib.Path:
    """A folder for PYTHONPATH."""

    def build(folder: pathlib.Path) -> None:
        run(folder, PYTHON, "-m", "pip", "install", "-q", "--only-binary=:all:", "--target=.", *packages)

    return built(name, [], build, f"{packages} {run(APPS, PYTHON, '--version')}")


def generate(folder: pathlib.Path, language: str, properties: str = "") -> None:
    """Write the packages weft_server and weft_agent from the descriptions in the folder."""

    def fetch(into: pathlib.Path) -> None:
        run(into, "mvn", "-q", "-B", COPY_JAR, f"-Dartifact={GENERATOR}", "-DoutputDirectory=.")

    (jar,) = built("openapi-generator", [], fetch, GENERATOR).glob("*.jar")
    for api in ("server", "agent"):
        argv = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-jar", jar, "generate", "-g", language]
        argv += ["-i", f"openapi-{api}.json", "-o", f"weft_{api}" if language == "go" else "."]
        argv += ["--package-name", f"weft_{api}", "-p", PROPERTIES + properties]
        run(folder, *argv, "--global-property", "apiTests=false,modelTests=false,apiDocs=false,modelDocs=false")


def go_client() -> list:
    def build(folder: pathlib.Path) -> None:
        generate(folder, "go", ",withGoMod=false")
        run(folder, "go", "build", "-buildvcs=false", "-gcflags=client/...=-N -l -dwarf=false", "-o", "client")

    sources = [*DESCRIPTIONS, *(SOURCES / "go").iterdir()]
    return [built("client-go", sources, build, GENERATOR + PROPERTIES) / "client"]


def python_client() -> list:
    folder = built("client-python", DESCRIPTIONS, lambda into: generate(into, "python"), GENERATOR + PROPERTIES)
    path = f"PYTHONPATH={folder}:{python_with('client-packages', CLIENT_PACKAGES)}"
    return ["env", path, PYTHON, SOURCES / "client.py"]


def schemathesis() -> list:
    folder = python_with("schemathesis", SCHEMATHESIS_PACKAGES)
    return ["env", f"PYTHONPATH={folder}:{APPS}", PYTHON, folder / "bin/schemathesis"]
