/* Finds a module in an image registry, in an image, and in an archive.
 *
 * Source:  OCI distribution and image specifications; the Wasm Image Specification of Solo.io, by
 *          which Istio reads images: either a layer is the module, or the last layer is an archive
 *          with the file plugin.wasm.
 * Threads: pure.
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/buf.h"
#include "mesh/base/err.h"

/* Limit (Wasm): Size of a module, compressed or not. If exceeded: It is not run. */
#define WASM_MODULE_MAX (64u << 20)

struct wasm_reference {
    struct str registry;   /* HOST[:PORT] */
    struct str repository; /* "istio/basic-auth" */
    struct str version;    /* a tag, or "sha256:..." */
    bool is_plain;         /* http: only on this very host */
};

struct wasm_layer {
    struct str digest; /* "sha256:..." */
    bool is_manifest;  /* not the module, but the manifest of the image for one platform */
};

/* "oci://HOST/PATH:TAG", also without oci:// and with @DIGEST. A name without a host is of Docker
 * Hub. */
int wasm_read_reference(struct str url, struct arena *a, struct wasm_reference *out,
                        struct err *err) MUST_USE;
int wasm_read_manifest(struct str json, struct arena *a, struct wasm_layer *out,
                       struct err *err) MUST_USE;
/* Append the module that `packed` is, or has in gzip and tar, to `out`. In an archive that is the
 * file plugin.wasm, or else the first module. */
int wasm_unpack(struct str packed, struct buf *out, struct err *err) MUST_USE;
/* A member of WWW-Authenticate, as registries send it: Bearer realm="...",service="...". Empty:
 * there is none. */
struct str wasm_challenge(struct str header, struct str name);
