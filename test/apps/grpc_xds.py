"""gRPC by Debian's python3-grpcio, whose clients know xDS. Messages are text; there are no .proto files.

    grpc_xds.py serve PORT NAME      /t.T/Unary answers {"name": NAME, "metadata": {...}}
    grpc_xds.py call TARGET          reads lines from standard input: a number of calls, and metadata as JSON.
                                     For each line it prints
                                     {"names": {NAME: count}, "failures": {STATUS: count}, "last": the last answer}
"""

import collections
import concurrent.futures
import json
import sys

import grpc
import grpc.experimental


class Who(grpc.GenericRpcHandler):
    def __init__(self, name):
        self.name = name

    def service(self, call):
        def answer(request, context):
            metadata = {k: v for k, v in context.invocation_metadata() if isinstance(v, str)}
            return json.dumps({"name": self.name, "metadata": metadata}).encode()

        return grpc.unary_unary_rpc_method_handler(answer) if call.method == "/t.T/Unary" else None


def serve(port, name):
    server = grpc.server(concurrent.futures.ThreadPoolExecutor(8), handlers=[Who(name)])
    server.add_insecure_port(f"[::]:{port}")
    server.start()
    server.wait_for_termination()


def call(target):
    """With a certificate where the mesh says so, else without."""
    credentials = grpc.xds_channel_credentials(grpc.experimental.insecure_channel_credentials())
    with grpc.secure_channel(target, credentials) as channel:
        who = channel.unary_unary("/t.T/Unary")
        for line in sys.stdin:
            count, _, metadata = line.partition(" ")
            names, failures, last = collections.Counter(), collections.Counter(), None
            for _ in range(int(count)):
                try:
                    last = json.loads(who(b"", timeout=60, metadata=list(json.loads(metadata or "{}").items())))
                    names[last["name"]] += 1
                except grpc.RpcError as e:
                    last = e.details()
                    failures[e.code().name] += 1
            print(json.dumps({"names": names, "failures": failures, "last": last}), flush=True)


if sys.argv[1] == "serve":
    serve(int(sys.argv[2]), sys.argv[3])
else:
    call(sys.argv[2])
