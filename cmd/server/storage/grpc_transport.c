#include "cmd/server/storage/grpc_transport.h"

#include "mesh/format/encoding.h"
#include "mesh/os/file.h"
#include "pki/cert.h"
#include "pki/creds.h"
#include "proxy/rpc/grpc_client.h"
#include "proxy/wire/bytes.h"
#include "proxy/wire/crypto.h"
#include "proxy/wire/http.h"
#include "store/etcd/etcd_settings.h"

#define PEM_BYTES (4u << 20)

_Static_assert(ETCD_MESSAGE == GRPC_MESSAGE, "replies are passed on as they are");

static const char *const http1[] = {"http/1.1", NULL}, *const http2[] = {"h2", NULL};

static struct tls_context *new_context(const struct etcd_settings *s, const char *const *alpn,
                                       struct err *err)
{
    const struct tls_options options = {
        .peer = TLS_PEER_WEB, .alpn = alpn, .min_version = 12, .max_version = 13};
    const char *const paths[] = {s->cert_file, s->key_file, s->ca_file};
    struct tls_context *tls = NULL;
    struct buf pem[COUNT(paths)];
    struct creds *creds = NULL;
    int rc = 0;

    for (size_t i = 0; i < COUNT(paths); i++) {
        buf_init(&pem[i], PEM_BYTES);
        if (rc == 0)
            rc = file_read_within(paths[i], &pem[i], err);
        encoding_convert(&pem[i]);
        if (rc == 0 && pem[i].n == 0)
            rc = err_set(err, ERR_INVALID, "%s is empty", paths[i]);
    }
    if (rc == 0)
        creds = creds_new(buf_str(&pem[0]), buf_str(&pem[1]), buf_str(&pem[2]), err);
    if (creds)
        tls = tls_client_context(creds, &options, err);
    creds_unref(creds);
    for (size_t i = 0; i < COUNT(paths); i++)
        buf_done(&pem[i]);
    return tls;
}

struct tls_context *grpc_transport_http(const struct etcd_settings *s, struct err *err)
{
    return new_context(s, http1, err);
}

int grpc_transport_check(const struct etcd_settings *s, struct err *err)
{
    struct tls_context *tls = new_context(s, http2, err);

    if (!tls)
        return err_set(err, ERR_INVALID,
                       "%s: the server's account must be able to read a client certificate, its "
                       "key, and the authorities of etcd's certificates",
                       err->text);
    tls_context_unref(tls);
    return 0;
}

bool grpc_transport_certificate(const char *path, bool is_bundle, struct cert_info *out)
{
    struct cert_chain *chain = NULL;
    struct err ignored; /* the next connection reports it */
    struct cert_info other;
    struct buf pem;
    bool is_read;

    buf_init(&pem, PEM_BYTES);
    if (file_read_within(path, &pem, &ignored) == 0)
        chain = cert_parse_chain(buf_str(&pem), &ignored);
    is_read = chain && cert_describe(chain, 0, out, &ignored) == 0;
    for (size_t i = 1; is_read && is_bundle && i < cert_count(chain); i++) {
        if (cert_describe(chain, i, &other, &ignored) == 0 &&
            other.not_after_ms > out->not_after_ms)
            *out = other;
    }
    cert_free(chain);
    buf_done(&pem);
    return is_read;
}

/* Without the field, a member that is cut off from the others keeps calls and watches waiting. */
static void *open_channel(struct loop *l, const struct etcd_settings *s, struct str endpoint,
                          unsigned turn, etcd_channel_fn *fn, void *arg, struct err *err)
{
    static const struct http_field metadata[] = {{STR_INIT("hasleader"), STR_INIT("true")}};
    struct grpc_channel_options o = {.url = endpoint,
                                     .turn = turn,
                                     .tls = new_context(s, http2, err),
                                     .metadata = metadata,
                                     .metadata_count = COUNT(metadata),
                                     .message_max = ETCD_MESSAGE_MAX};
    struct grpc_channel *channel;

    if (!o.tls)
        return NULL;
    channel = grpc_channel_open(l, &o, fn, arg, err);
    tls_context_unref(o.tls);
    return channel;
}

static void close_channel(void *channel)
{
    grpc_channel_close(channel);
}

static void *start_call(void *channel, const char *method, struct str request, etcd_reply_fn *fn,
                        void *arg)
{
    return grpc_call_start(channel, method, request, fn, arg);
}

static void cancel_call(void *call)
{
    grpc_call_cancel(call);
}

const struct etcd_transport grpc_transport = {.begin_thread = crypto_work_alone,
                                              .end_thread = bytes_pool_trim,
                                              .open = open_channel,
                                              .close = close_channel,
                                              .call = start_call,
                                              .cancel = cancel_call};
