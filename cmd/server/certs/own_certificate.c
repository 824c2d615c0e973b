#include "cmd/server/certs/own_certificate.h"

#include "mesh/base/buf.h"
#include "mesh/base/limits.h"
#include "mesh/schema/identity.h"
#include "pki/ca.h"
#include "pki/creds.h"
#include "pki/key.h"
#include "proxy/wire/http1.h"

int own_certificate_issue(struct server_state *s, int64_t now_ms, struct err *err)
{
    struct key *key = key_new();
    struct ca_leaf leaf = {.lifetime_ms = s->settings.leaf_ns / 1000000};
    struct str names[CA_NAMES_MAX / 2];
    struct addr ips[CA_NAMES_MAX / 2];
    struct creds *creds = NULL;
    char pem[KEY_PEM_MAX];
    struct buf uri, chain;

    buf_init(&uri, 4096);
    buf_init(&chain, LIMIT_API_BODY_BYTES);
    identity_server(&uri, str_from(s->settings.trust_domain));
    key_public(key, &leaf.key);
    leaf.uri = buf_str(&uri);
    leaf.dns = names;
    leaf.ips = ips;
    /* The advertised names are for clients that do not check SPIFFE identities. */
    for (struct str all = str_from(s->settings.advertise), one; str_next(&all, ',', &one);) {
        struct str host = http_host_name(str_trim(one));

        if (leaf.ip_count < COUNT(ips) && addr_parse_ip(host, &ips[leaf.ip_count]))
            leaf.ip_count++;
        else if (host.n && leaf.dns_count < COUNT(names))
            names[leaf.dns_count++] = host;
    }
    if (ca_sign_server(s->ca, &leaf, now_ms, &chain, err) == 0)
        creds = creds_new(buf_str(&chain), (struct str){pem, key_pem(key, pem)},
                          ca_accepted_pem(s->ca), err);
    key_wipe(pem, sizeof(pem));
    key_free(key);
    buf_done(&uri);
    buf_done(&chain);
    if (!creds)
        return err_wrap(err, "the server's own certificate");
    creds_unref(s->creds);
    s->creds = creds;
    return 0;
}

int64_t own_certificate_next_expiry_ms(const struct server_state *s, int64_t since_ms)
{
    struct err ignored; /* the chain was read before */
    struct cert_chain *chain = cert_parse(creds_chain_pem(s->creds), &ignored);
    struct cert_info info;
    int64_t first_ms = 0;

    for (size_t i = 0; chain && i < cert_count(chain); i++) {
        if (cert_describe(chain, i, &info, &ignored) == 0 && info.not_after_ms >= since_ms &&
            (!first_ms || info.not_after_ms < first_ms))
            first_ms = info.not_after_ms;
    }
    cert_free(chain);
    return first_ms;
}
