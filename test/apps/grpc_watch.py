"""A watch stream by python3-grpcio, without .proto files. grpc_watch.js does the same by grpc-js.

grpc_watch.py serve PORT          sends one message for each call; at SIGTERM it stops by its library
grpc_watch.py watch HOST:PORT     prints "message", and at the end the status
"""

import concurrent.futures
import signal
import sys
import threading
from collections.abc import Iterator

import grpc


def down(_request: bytes, context: grpc.ServicerContext) -> Iterator[bytes]:
    ended = threading.Event()
    context.add_callback(ended.set)
    yield b"m"
    ended.wait()


def serve(port: str) -> None:
    methods = {"Down": grpc.unary_stream_rpc_method_handler(down)}
    server = grpc.server(
        concurrent.futures.ThreadPoolExecutor(8), [grpc.method_handlers_generic_handler("t.T", methods)]
    )
    server.add_insecure_port(f"[::]:{port}")
    server.start()
    signal.signal(signal.SIGTERM, lambda *_: server.stop(0.2))
    server.wait_for_termination()


def watch(to: str) -> None:
    call = grpc.insecure_channel(to).unary_stream("/t.T/Down")(b"")
    try:
        for _ in call:
            print("message", flush=True)
    except grpc.RpcError as e:
        print(e.details(), file=sys.stderr)
    print(call.code().value[0], flush=True)


if __name__ == "__main__":
    {"serve": serve, "watch": watch}[sys.argv[1]](sys.argv[2])
