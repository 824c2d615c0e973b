#include "pki/cacerts.h"

#include <stdio.h>
#include <sys/stat.h>

#include "mesh/base/secret.h"
#include "mesh/format/encoding.h"
#include "mesh/format/pem.h"
#include "mesh/os/file.h"
#include "pki/authority.h"
#include "pki/ca.h"
#include "pki/cert.h"
#include "pki/key.h"
#include "pki/key_lock.h"

#define FILE_BYTES (256u << 10)

const char *const cacerts_names[CACERTS_FILES] = {"ca-cert.pem", "ca-key.pem", "cert-chain.pem",
                                                  "root-cert.pem"};

/* The names in a Kubernetes TLS Secret, which has the chain in tls.crt. */
static const char *const secret_names[CACERTS_FILES] = {"tls.crt", "tls.key", NULL, "ca.crt"};

/* The texts may travel in JSON, so DER becomes PEM here. The issuer is put before its chain. */
static int make_pem(size_t file, struct secret *text, struct err *err)
{
    struct cert_chain *chain;
    struct key *key;
    int rc;

    if (text->buf.n == 0 || (file != CACERTS_CERTIFICATE && pem_has_block(secret_str(text))))
        return 0;
    if (file == CACERTS_KEY) {
        key = key_parse_any(secret_str(text), err);
        buf_clear(&text->buf);
        rc = key ? key_lock(key, STR_NONE, text, err) : -1;
        key_free(key);
        return rc;
    }
    chain = cert_parse_chain(secret_str(text), err);
    if (!chain)
        return -1;
    buf_clear(&text->buf);
    cert_pem(chain, &text->buf);
    cert_free(chain);
    return 0;
}

/* Without a file of roots, take the root that stands behind the issuer, as in a full chain. */
static void find_root(struct cacerts *c)
{
    struct err ignored; /* the authority is checked as a whole later */
    struct cert_chain *all = cert_parse(secret_str(&c->texts[CACERTS_CERTIFICATE]), &ignored);

    for (size_t i = 1; all && i < cert_count(all); i++) {
        struct cert_chain *one = cert_parse(cert_der(all, i), &ignored);

        if (one && authority_is_root(one))
            cert_pem(one, &c->texts[CACERTS_ROOTS].buf);
        cert_free(one);
    }
    cert_free(all);
}

static bool has_file(const char *dir, const char *name)
{
    char path[4096];

    return snprintf(path, sizeof(path), "%s/%s", dir, name) < (int)sizeof(path) &&
           file_exists(path);
}

int cacerts_read(const char *dir, struct cacerts *out, struct err *err)
{
    const bool is_secret = !has_file(dir, cacerts_names[CACERTS_CERTIFICATE]) &&
                           has_file(dir, secret_names[CACERTS_CERTIFICATE]);
    const char *const *names = is_secret ? secret_names : cacerts_names;
    char path[4096];
    struct stat st;
    int rc = 0;

    if (stat(dir, &st) == 0 && !S_ISDIR(st.st_mode))
        return err_set(
            err, ERR_INVALID,
            "%s is not a folder with ca-cert.pem, ca-key.pem and root-cert.pem; if it is "
            "PKCS #12, convert it with `mkdir -m 700 ca && "
            "openssl pkcs12 -in FILE -nokeys -out ca/ca-cert.pem && "
            "openssl pkcs12 -in FILE -nocerts -nodes -out ca/ca-key.pem`",
            dir);
    for (size_t i = 0; i < CACERTS_FILES; i++)
        secret_init(&out->texts[i], FILE_BYTES);
    for (size_t i = 0; i < CACERTS_FILES && rc == 0; i++) {
        if (!names[i])
            continue;
        if (snprintf(path, sizeof(path), "%s/%s", dir, names[i]) >= (int)sizeof(path))
            rc = err_set(err, ERR_INVALID, "the folder's name is too long");
        else if (i == CACERTS_CERTIFICATE || !file_is_absent(path))
            rc = file_read(path, &out->texts[i].buf, err);
        encoding_convert(&out->texts[i].buf);
        if (rc == 0 && make_pem(i, &out->texts[i], err))
            rc = err_wrap(err, "%s", names[i]);
    }
    if (rc)
        cacerts_done(out);
    else if (out->texts[CACERTS_ROOTS].buf.n == 0)
        find_root(out);
    return rc;
}

void cacerts_done(struct cacerts *c)
{
    for (size_t i = 0; i < CACERTS_FILES; i++)
        secret_done(&c->texts[i]);
}

int cacerts_passphrase(const char *path, struct secret *out, struct err *err)
{
    struct secret text;
    struct str rest, line = STR_NONE;
    int rc;

    secret_init(&text, CA_PASSPHRASE_MAX + 2);
    rc = file_read_input(path, &text.buf, err);
    if (rc == 0) {
        rest = secret_str(&text);
        (void)str_next(&rest, '\n', &line); /* an empty file has none */
        if (line.n && line.p[line.n - 1] == '\r')
            line.n--;
        if (line.n == 0)
            rc = err_set(err, ERR_INVALID, "%s has no passphrase in its first line", path);
        else if (line.n > CA_PASSPHRASE_MAX)
            rc = err_set(err, ERR_LIMIT, "%s: a passphrase has at most %u bytes", path,
                         CA_PASSPHRASE_MAX);
        else
            buf_add(&out->buf, line);
    }
    secret_done(&text);
    return rc;
}
