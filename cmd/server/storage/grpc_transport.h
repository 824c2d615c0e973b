/* The store's way to etcd: gRPC over TLS with etcd's own certificates, never the mesh's. */
#pragma once

#include "store/etcd/transport.h"

struct cert_info;
struct tls_context;

extern const struct etcd_transport grpc_transport;

/* Can the files of the settings be read, and do they belong together? */
int grpc_transport_check(const struct etcd_settings *s, struct err *err);
/* For the pages of a member, such as /metrics. */
struct tls_context *grpc_transport_http(const struct etcd_settings *s, struct err *err);
/* The certificate that is in the file now; of a bundle of authorities, the one that ends last. */
bool grpc_transport_certificate(const char *path, bool is_bundle, struct cert_info *out);
