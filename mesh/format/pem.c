#include "mesh/format/pem.h"

#include <stdio.h>

#include "mesh/base/bounded.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"

#define BEGIN        "-----BEGIN "
#define END          "-----END "
#define DASHES       "-----"
#define LINE_COLUMNS 64u
#define LINE_BYTES   48u

bool pem_has_block(struct str s)
{
    return str_contains(s, BEGIN);
}

/* ---- tidying ---- */

/* Move past the next boundary that starts with `mark`. `before` gets what precedes it. */
static bool next_boundary(struct str *rest, struct str mark, struct str *before, struct str *line)
{
    size_t at, label;

    if (!str_find(*rest, mark, &at) ||
        !str_find(str_sub(*rest, at + mark.n, rest->n), STR(DASHES), &label))
        return false;
    *before = str_sub(*rest, 0, at);
    *line = str_sub(*rest, at, mark.n + label + strlen(DASHES));
    *rest = str_sub(*rest, at + line->n, rest->n);
    return true;
}

static char *put_line(char *out, const char *end, struct str line)
{
    bounded_check(line.n + 1, (size_t)(end - out));
    if (line.n > 0)
        memcpy(out, line.p, line.n);
    out[line.n] = '\n';
    return out + line.n + 1;
}

/* Only keys with OpenSSL's traditional encryption have headers: Proc-Type and DEK-Info. */
static char *put_headers(char *out, const char *end, struct str *body)
{
    struct str line;

    *body = str_trim(*body);
    if (!str_starts(*body, STR("Proc-Type:")))
        return out;
    for (unsigned i = 0; i < 2 && str_cut(body, '\n', &line); i++)
        out = put_line(out, end, str_trim(line));
    return put_line(out, end, STR_NONE);
}

static char *put_base64(char *out, const char *end, struct str body)
{
    size_t column = 0;

    for (size_t i = 0; i < body.n; i++) {
        const char c = body.p[i];

        if (c == '\\' && i + 1 < body.n && (body.p[i + 1] == 'n' || body.p[i + 1] == 'r')) {
            i++;
        } else if (c != ' ' && c != '\t' && c != '\r' && c != '\n') {
            bounded_check(1, (size_t)(end - out));
            *out++ = c;
            column = (column + 1) % LINE_COLUMNS;
            if (column == 0)
                out = put_line(out, end, STR_NONE);
        }
    }
    return column > 0 ? put_line(out, end, STR_NONE) : out;
}

char *pem_tidy(struct str s)
{
    /* One line end in 64 bytes is added, and five to a block, whose boundaries have 30 bytes. */
    const size_t cap = s.n + s.n / 4 + 8;
    char *text = mem_zalloc(cap + 1), *out = text;
    const char *end = text + cap;
    struct str body, line;

    while (next_boundary(&s, STR(BEGIN), &body, &line)) {
        out = put_line(out, end, line);
        if (!next_boundary(&s, STR(END), &body, &line))
            break; /* the block stays open, so that its reader refuses it */
        out = put_headers(out, end, &body);
        out = put_base64(out, end, body);
        out = put_line(out, end, line);
    }
    return text;
}

/* ---- reading and writing ---- */

static bool decode_body(struct str body, struct buf *der)
{
    const size_t cap = body.n + body.n / LINE_COLUMNS + 1;
    char *lines = mem_alloc(cap);
    struct str rest = {lines, (size_t)(put_base64(lines, lines + cap, body) - lines)}, line;
    bool is_good = rest.n > 0;

    while (is_good && str_cut(&rest, '\n', &line))
        is_good = base64_decode(line, der) && (rest.n == 0 || !str_ends(line, STR("=")));
    mem_free(lines);
    return is_good;
}

enum pem_block pem_read(struct str *rest, const char *label, struct buf *der)
{
    char head[LINE_COLUMNS], tail[LINE_COLUMNS];
    struct str body;
    size_t at;

    (void)snprintf(head, sizeof(head), BEGIN "%s" DASHES, label);
    (void)snprintf(tail, sizeof(tail), END "%s" DASHES, label);
    buf_clear(der);
    if (!str_find(*rest, str_from(head), &at))
        return PEM_NO_BLOCK;
    body = str_sub(*rest, at + strlen(head), rest->n);
    *rest = STR_NONE;
    if (!str_find(body, str_from(tail), &at))
        return PEM_DAMAGED_BLOCK;
    *rest = str_sub(body, at + strlen(tail), body.n);
    return decode_body(str_sub(body, 0, at), der) ? PEM_BLOCK : PEM_DAMAGED_BLOCK;
}

void pem_write(struct buf *out, const char *label, struct str der)
{
    buf_printf(out, BEGIN "%s" DASHES "\n", label);
    for (size_t at = 0; at < der.n; at += LINE_BYTES) {
        base64_encode(out, str_sub(der, at, LINE_BYTES));
        buf_addc(out, '\n');
    }
    buf_printf(out, END "%s" DASHES "\n", label);
}

/* ---- other forms ---- */

/* The contents of the ASN.1 SEQUENCE with which `s` starts, up to the end of `s`. */
static struct str inside_sequence(struct str s)
{
    if (s.n < 2 || s.p[0] != 0x30)
        return STR_NONE;
    return str_sub(s, 2 + (s.p[1] & 0x80 ? (size_t)(s.p[1] & 0x7f) : 0), s.n);
}

#define OID_PKCS "\x2a\x86\x48\x86\xf7\x0d\x01" /* 1.2.840.113549.1 */

static bool is_pkcs12(struct str s)
{
    return str_starts(inside_sequence(s), STR("\x02\x01\x03\x30")); /* version 3 */
}

static bool is_pkcs7_der(struct str s)
{
    return str_starts(inside_sequence(s), STR("\x06\x09" OID_PKCS "\x07\x02"));
}

static bool is_pkcs7(struct str s)
{
    return str_contains(s, BEGIN "PKCS7-");
}

static bool is_encrypted(struct str s)
{
    return str_contains(s, BEGIN "ENCRYPTED PRIVATE KEY-") ||
           str_contains(s, "Proc-Type: 4,ENCRYPTED") ||
           str_starts(inside_sequence(inside_sequence(s)), STR("\x06\x09" OID_PKCS "\x05"));
}

static bool is_encrypted_and_indented(struct str s)
{
    return is_encrypted(s) && (str_contains(s, " " END) || str_contains(s, "\t" END));
}

static bool is_trusted(struct str s)
{
    return str_contains(s, BEGIN "TRUSTED CERTIFICATE-");
}

static bool is_utf16(struct str s)
{
    return str_starts(s, STR("\xff\xfe")) || str_starts(s, STR("\xfe\xff"));
}

static bool is_secret(struct str s)
{
    return str_contains(s, "kind: Secret");
}

static bool is_base64_pem(struct str s)
{
    return str_starts(str_trim(s), STR("LS0tLS1CRUdJTi"));
}

static bool is_base64_der(struct str s)
{
    return str_starts(str_trim(s), STR("MI")) || str_starts(str_trim(s), STR("MHcCAQEE"));
}

static bool is_base64_pkcs12(struct str s)
{
    return is_base64_der(s) && str_starts(str_sub(str_trim(s), 8, 4), STR("AzC"));
}

static bool is_request(struct str s)
{
    return str_contains(s, "CERTIFICATE REQUEST-----");
}

static bool is_only_key(struct str s)
{
    return str_contains(s, "PRIVATE KEY-----") && !str_contains(s, "CERTIFICATE-----");
}

static bool is_only_certificate(struct str s)
{
    return str_contains(s, "CERTIFICATE-----") && !str_contains(s, "PRIVATE KEY-----");
}

#define CONVERT "; convert it with `"
#define PKCS12  "it is PKCS #12 (for an old file, add -legacy)" CONVERT
#define SECRET  "it is a Kubernetes Secret" CONVERT
#define BASE64  "it is encoded in base64" CONVERT

static const struct {
    bool (*is)(struct str s);
    const char *certificate, *key; /* NULL: the row does not apply */
} forms[] = {
    {is_pkcs12, PKCS12 "openssl pkcs12 -in FILE -nokeys -out cert.pem`",
     PKCS12 "openssl pkcs12 -in FILE -nocerts -nodes -out key.pem`"},
    {is_pkcs7_der,
     "it is PKCS #7" CONVERT "openssl pkcs7 -inform DER -in FILE -print_certs -out cert.pem`",
     NULL},
    {is_pkcs7, "it is PKCS #7" CONVERT "openssl pkcs7 -in FILE -print_certs -out cert.pem`", NULL},
    {is_encrypted_and_indented, NULL,
     "it is encrypted" CONVERT "sed 's/^[[:blank:]]*//' FILE | openssl pkey -out key.pem`"},
    {is_encrypted, NULL, "it is encrypted" CONVERT "openssl pkey -in FILE -out key.pem`"},
    {is_trusted,
     "it has OpenSSL's trust settings" CONVERT
     "openssl crl2pkcs7 -nocrl -certfile FILE | openssl pkcs7 -print_certs -out cert.pem`",
     NULL},
    {is_utf16, "it is UTF-16" CONVERT "iconv -f UTF-16 -t UTF-8 FILE > cert.pem`",
     "it is UTF-16" CONVERT "iconv -f UTF-16 -t UTF-8 FILE > key.pem`"},
    {is_secret, SECRET "sed -n 's/^ *tls.crt: *//p' FILE | base64 -di > cert.pem`",
     SECRET "sed -n 's/^ *tls.key: *//p' FILE | base64 -di > key.pem`"},
    {is_base64_pem, BASE64 "base64 -di FILE > cert.pem`", BASE64 "base64 -di FILE > key.pem`"},
    {is_base64_pkcs12, PKCS12 "base64 -di FILE | openssl pkcs12 -nokeys -out cert.pem`",
     PKCS12 "base64 -di FILE | openssl pkcs12 -nocerts -nodes -out key.pem`"},
    {is_base64_der, BASE64 "base64 -di FILE | openssl x509 -inform DER -out cert.pem`",
     BASE64 "base64 -di FILE | openssl pkey -inform DER -out key.pem`"},
    {is_request, "it is a signing request, which an authority has yet to sign", NULL},
    {is_only_key, "it is a private key", NULL},
    {is_only_certificate, NULL, "it is a certificate"},
};

const char *pem_advice(struct str s, enum pem_content wanted)
{
    for (size_t i = 0; i < COUNT(forms); i++) {
        const char *advice = wanted == PEM_KEY ? forms[i].key : forms[i].certificate;

        if (advice && forms[i].is(s))
            return advice;
    }
    return NULL;
}
