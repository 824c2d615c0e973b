"""Files as people and their editors save them mean the same as the plain ones."""

import itertools
import json
import re
import subprocess

from mesh import binary

ROUTE = """[VirtualService web]
metadata.namespace = shop
metadata.labels["a.b/c"] = d1
hosts = web
gateways = ["mesh"]
[.http]
timeout = 2s
retries.attempts = 3
corsPolicy.allowCredentials = on
headers.request.set.x-a1 = "b # c"
route.destination.host = web
route.destination.port.number = 80
"""
SERVICES = """[service web]
port = 8080
label.k8s = a
protocol = http
check = http /healthz
[service api]
port = 8081
label.tier-2 = gold
namespace = shop
"""
AGENT = "[agent]\nworkers = 3\nmark_mask = 0x3000\nexclude_outbound_ports = 25, 26\nmetrics = off\ndns = on\n"
YAML = "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: %s}\nspec: {}\n"
ENCODINGS = ["utf-8", "utf-8-sig", "utf-16"]
CODE_PAGES = ["cp1252", "cp1250", "cp1251", "shift_jis"]


def weft(*argv, **more):
    return subprocess.run([binary(), *map(str, argv)], capture_output=True, text=True, timeout=60, **more)


def variants(text, encodings):
    """Every combination of indentation and comment, with the encodings in turn."""
    styles = itertools.product([("", ""), ("", "  "), ("", "\t"), ("  ", "    ")], ["", "  # für’s Büro", "\t; почему"])
    for ((section, key), comment), encoding in zip(styles, itertools.cycle(encodings)):
        lines = [(section if line[0] == "[" else key) + line + comment for line in text.splitlines()]
        yield "\r\n".join(lines).encode(encoding, "replace")


def convert(path, data):
    path.write_bytes(data)
    done = weft("convert", "-f", path, "-o", "json")
    assert done.returncode == 0, (data, done.stderr)
    return json.loads(done.stdout), done.stderr


def test_a_document_means_the_same_in_every_style(tmp_path):
    plain = convert(tmp_path / "a.ini", ROUTE.encode())[0]
    for data in variants(ROUTE, [*ENCODINGS, "utf-16"]):
        assert convert(tmp_path / "a.ini", data)[0] == plain, data


def test_settings_are_read_in_every_style(tmp_path):
    (tmp_path / "services.d").mkdir()
    encodings = ENCODINGS + CODE_PAGES
    for services, agent in zip(variants(SERVICES, encodings), variants(AGENT, encodings)):
        (tmp_path / "services.d/a.ini").write_bytes(services)
        (tmp_path / "agent.ini").write_bytes(agent)
        done = weft("service", "check", "--config-dir", tmp_path, "--state-dir", tmp_path)
        assert done.returncode == 0 and "2 service" in done.stdout and "'#'" not in done.stderr, (services, done)


def test_free_text_keeps_its_hash_and_its_lines_with_a_warning(tmp_path):
    text = ROUTE + "name = a # b\ndirectResponse.body.string = x\n  k2 = v\n  [y]\n"
    text = re.sub(r"(?m)^(route|retries|timeout).*\n", "", text) + "directResponse.status = 200\n"
    document, said = convert(tmp_path / "a.ini", text.encode())
    rule = document["spec"]["http"][0]
    assert (rule["name"], rule["directResponse"]["body"]["string"]) == ("a # b", "x\nk2 = v\n[y]")
    assert "part of the value" in weft("lint", "-f", tmp_path / "a.ini").stdout + said
    (tmp_path / "agent.ini").write_text("[agent]\naccess_log = /var/log/a # b\n")
    assert "part of access_log" in weft("service", "check", "--config-dir", tmp_path, "--state-dir", tmp_path).stderr


def test_a_service_file_with_another_suffix_gets_a_warning(tmp_path):
    (tmp_path / "services.d").mkdir()
    for name in ("a.conf", "b.INI", "c.ini.txt", "d.ini.bak"):
        (tmp_path / "services.d" / name).write_text("[service web]\nport = 80\n")
    done = weft("service", "check", "--config-dir", tmp_path, "--state-dir", tmp_path)
    assert done.returncode == 0 and re.findall(r"/(\w)[.\w]+ is not read", done.stderr) == ["a", "b", "c"], done


def test_another_encoding_is_refused_with_its_cause_and_line(tmp_path):
    text = YAML % "a, annotations: {note: Сайт}"
    causes = {
        "cp1251": "a.yaml:3:.*not UTF-8",
        "utf-16-le": "a.yaml:1:.*byte-order mark",
        "utf-32": "a.yaml:1:.*UTF-32",
    }
    for encoding, cause in causes.items():
        (tmp_path / "a.yaml").write_bytes(text.encode(encoding))
        done = weft("convert", "-f", tmp_path / "a.yaml")
        assert done.returncode == 4 and re.search(cause, done.stderr), done


def test_settings_may_have_other_bytes_only_in_comments(tmp_path):
    def check(data):
        (tmp_path / "agent.ini").write_bytes(data)
        return weft("service", "check", "--config-dir", tmp_path, "--state-dir", tmp_path)

    assert check(b'# \xfc\n[agent];\xfc\n  ; "\xfc\naccess_log = "/a" ; \xfc\n').returncode == 0
    for value in (b"/\xfc", b"/a;\xfc", b'"/a ; \xfc"', b'"/a\\" ; \xfc"'):
        done = check(b"[agent]\naccess_log = " + value + b"\n")
        assert done.returncode and re.search("agent.ini:2:.*not UTF-8", done.stderr), done
    assert "CR alone" in check(b"; ours\r[agent]\rworkers = 3\r").stderr


def test_yaml_may_begin_with_a_brace(tmp_path):
    flow = "{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: a}, spec: {}} # why\n"
    plain = convert(tmp_path / "a.yaml", (YAML % "a").encode())[0]
    assert convert(tmp_path / "a.yaml", flow.encode())[0] == plain
    assert json.loads(weft("convert", "-f", "-", "-o", "json", input=flow).stdout) == plain
    stream = json.dumps(plain) + "\n---\n" + YAML % "b"
    assert len(convert(tmp_path / "a.yml", stream.encode())[0]["items"]) == 2
    (tmp_path / "a.json").write_text(flow)
    assert weft("convert", "-f", tmp_path / "a.json").returncode == 4


def test_foreign_files_are_left_out_by_an_ignore_file(tmp_path):
    files = {"a.yaml": YAML % "a", "values.yaml": "a: b\n", "ci/job.yml": "a: b\n", "sub/b.json": "{}"}
    files |= {"sub/keep.yaml": YAML % "keep", "sub/.weftignore": "!keep.yaml\n"}
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    done = weft("convert", "-R", "-f", tmp_path)
    assert done.returncode == 4 and "values.yaml is not meant for weft, list it in .weftignore" in done.stderr
    (tmp_path / ".weftignore").write_text("# ours\n/values.yaml\nci/\n*.json\nkeep.yaml\n", encoding="utf-16")
    for folder in (tmp_path, f"{tmp_path}/"):
        done = weft("convert", "-R", "-f", folder)
        assert (re.findall(r"name: (\w+)", done.stdout), done.stderr) == (["a", "keep"], "")
    assert weft("convert", "-f", tmp_path / "values.yaml").returncode == 4  # a file that is named is read


def test_the_ignore_files_above_a_folder_count_up_to_the_top_of_a_repository(tmp_path):
    folder = tmp_path / "repo/mesh/shop"
    folder.mkdir(parents=True)
    for name in "abcd":
        (folder / f"{name}.yaml").write_text(YAML % name)
    (tmp_path / ".weftignore").write_text("a.yaml\n")
    (tmp_path / "repo/.weftignore").write_text("/mesh/shop/b.yaml\nc.yaml\n/d.yaml\n")
    (tmp_path / "repo/mesh/.weftignore").write_text("!shop/c.yaml\n")
    for named in (folder, f"{folder}/", f"{folder}/../shop/."):
        assert re.findall(r"name: (\w+)", weft("convert", "-f", named).stdout) == ["c", "d"]
    (tmp_path / "repo/.git").mkdir()
    assert re.findall(r"name: (\w+)", weft("convert", "-f", folder).stdout) == ["a", "c", "d"]
