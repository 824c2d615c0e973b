"""One server on a real etcd: moves in both directions, and what can go wrong with etcd.

test/unit/store/etcd has the tests of several stores on one etcd.
"""
from etcd import Etcd
from mesh import Mesh


def document(name):
    return (
        "apiVersion: networking.istio.io/v1\nkind: ServiceEntry\n"
        f"metadata: {{name: {name}}}\nspec:\n  hosts: [{name}.example.com]\n"
        "  ports: [{number: 80, name: http, protocol: HTTP}]\n"
    )


def status(mesh):
    return mesh.api("GET", "/v1/status")[1]


def names(mesh):
    return sorted(d["metadata"]["name"] for d in mesh.api("GET", "/v1/serviceentries")[1]["items"])


def test_a_mesh_moves_to_etcd_and_back_while_it_serves():
    with Mesh() as mesh:
        control = mesh.server()
        etcd = Etcd(mesh)
        mesh.host("web").join()
        mesh.apply(document("before"))
        before = status(mesh)
        etcd.move(control)
        mesh.apply(document("on-etcd"))
        after = status(mesh)
        assert after["epoch"] == before["epoch"] and after["problems"] == []
        assert after["storage"]["engine"] == "etcd" and after["storage"]["writer"]
        assert f"etcd        {etcd.endpoints}, prefix /weft" in control.weft("status").stdout
        mesh.host("late").join()

        mesh.server_process.kill()
        mesh.start_server()
        mesh.apply(document("restarted"))
        done = control.weft("server", "move", "--to", "sqlite")
        assert done.returncode == 0, done.stderr
        etcd.members[0].kill()
        mesh.apply(document("alone"))
        assert names(mesh) == ["alone", "before", "on-etcd", "restarted"]
        assert status(mesh)["epoch"] == before["epoch"]
