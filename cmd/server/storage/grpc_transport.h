/* The store's way to etcd: gRPC over TLS with the operator's certificates, never the mesh's. */
#pragma once

#include "store/etcd/transport.h"

struct cert_info;

extern const struct etcd_transport grpc_transport;

/* Can the files of the settings be read, and do they belong together? */
int grpc_transport_check(const struct etcd_settings *s, struct err *err);
/* The client certificate that is in the file now. */
bool grpc_transport_certificate(const struct etcd_settings *s, struct cert_info *out);
