/* What scripts read from certificates and the TLS session, and their verification of signatures. */
#include "cmd/modules/extensions/proxy/lua/lua_parts.h"

#include "mesh/base/text.h"
#include "mesh/base/uninitialized.h"
#include "pki/cert.h"
#include "pki/cert_fields.h"
#include "pki/creds.h"
#include "pki/signature.h"
#include "proxy/telemetry/attributes.h"
#include "proxy/wire/tls.h"
#include "proxy/worker/worker.h"

/* ---- certificates ---- */

/* The text points into the connection. */
static struct str connection_text(const struct stream_info *s, enum attribute id)
{
    const struct attribute_ref a = {.id = id};
    UNINITIALIZED char scratch[ATTRIBUTE_TEXT_MAX];
    struct attribute_value v = attribute_get(s, &a, scratch);

    return v.is_there ? v.text : STR_NONE;
}

static struct str peer_pem(const struct stream_info *s)
{
    return connection_text(s, ATTRIBUTE_DOWNSTREAM_PEER_CERT);
}

/* A connection that is older than the script has kept only the first name of each kind. */
static struct cert_values kept_values(const struct stream_info *s, enum cert_field field)
{
    struct str *name = ARENA_NEW(s->arena, struct str);

    if (field == CERT_FIELD_URIS)
        *name = connection_text(s, ATTRIBUTE_DOWNSTREAM_PEER_URI_SAN);
    else if (field == CERT_FIELD_DNS_NAMES)
        *name = connection_text(s, ATTRIBUTE_DOWNSTREAM_PEER_DNS_SAN);
    else if (field == CERT_FIELD_SUBJECT)
        *name = connection_text(s, ATTRIBUTE_DOWNSTREAM_PEER_SUBJECT);
    return (struct cert_values){name, name->n > 0};
}

/* The values are in the request's arena, since an error of Lua would leak anything else. */
static struct cert_values peer_values(const struct extension_run *r, enum cert_field field)
{
    const struct stream_info *s = extension_info(r);
    struct cert_chain *chain;
    struct cert_values values;
    struct err ignored;
    struct buf pem;

    buf_init(&pem, CERT_FORWARD_MAX);
    percent_decode(peer_pem(s), &pem);
    chain = pem.n > 0 ? cert_parse(buf_str(&pem), &ignored) : NULL;
    values = chain ? cert_field_values(chain, field, s->arena) : kept_values(s, field);
    cert_free(chain);
    buf_done(&pem);
    return values;
}

static struct cert_values local_values(const struct extension_run *r, enum cert_field field)
{
    const struct stream_info *s = extension_info(r);
    const struct listener *l = s->client->listener;
    const struct worker_identity *id = worker_identity(
        extension_worker(r),
        l->tls && l->tls->client != TLS_CLIENT_MESH ? l->tls->material.creds : l->identity);
    const uint64_t hidden =
        id ? creds_hidden(id->creds, s->client->sni, loop_wall_ms(extension_worker(r)->loop)) : 0;
    const struct cert_chain *chain =
        id ? creds_chain(id->creds, (size_t)__builtin_ctzll(~hidden)) : NULL;

    return chain ? cert_field_values(chain, field, s->arena) : (struct cert_values){0};
}

static const struct {
    const char *type, *name;
    struct cert_values (*read)(const struct extension_run *r, enum cert_field field);
    enum cert_field field;
    bool is_list;
} fields[] = {
    {"ssl", "subjectPeerCertificate", peer_values, CERT_FIELD_SUBJECT, false},
    {"ssl", "uriSanPeerCertificate", peer_values, CERT_FIELD_URIS, true},
    {"ssl", "dnsSansPeerCertificate", peer_values, CERT_FIELD_DNS_NAMES, true},
    {"ssl", "oidsPeerCertificate", peer_values, CERT_FIELD_OIDS, true},
    {"ssl", "subjectLocalCertificate", local_values, CERT_FIELD_SUBJECT, false},
    {"ssl", "uriSanLocalCertificate", local_values, CERT_FIELD_URIS, true},
    {"ssl", "dnsSansLocalCertificate", local_values, CERT_FIELD_DNS_NAMES, true},
    {"ssl", "oidsLocalCertificate", local_values, CERT_FIELD_OIDS, true},
    {"subject", "commonName", peer_values, CERT_FIELD_COMMON_NAME, false},
    {"subject", "organizationName", peer_values, CERT_FIELD_ORGANIZATIONS, true},
};

/* The second upvalue is the row. */
static int get_field(lua_State *l)
{
    size_t row = (size_t)lua_tointeger(l, lua_upvalueindex(2));
    const struct extension_run *r = lua_this(l, fields[row].type)->stage->run;
    struct cert_values v;

    if (extension_info(r)->arena->bytes > LIMIT_SCRIPT_BYTES)
        return script_stop(l, "memory");
    v = fields[row].read(r, fields[row].field);
    if (!fields[row].is_list) {
        lua_push(l, v.count > 0 ? v.items[0] : STR_NONE);
        return 1;
    }
    lua_newtable(l);
    for (size_t i = 0; i < v.count; i++) {
        lua_push(l, v.items[i]);
        lua_rawseti(l, -2, (int)i + 1);
    }
    return 1;
}

static int get_subject(lua_State *l)
{
    struct lua_side *x = lua_this(l, "ssl");

    if (peer_pem(extension_info(x->stage->run)).n > 0)
        lua_push_object(x, l, "subject");
    else
        lua_pushnil(l);
    return 1;
}

static int get_chain(lua_State *l)
{
    const struct stream_info *s = extension_info(lua_this(l, "ssl")->stage->run);
    struct str chain = cert_forwarded_chain(s->client->cert);

    lua_push(l, chain.n > 0 ? chain : peer_pem(s));
    return 1;
}

/* ---- the session ---- */

static struct tls_suite suite_of(lua_State *l)
{
    return tls_suite_find(extension_info(lua_this(l, "ssl")->stage->run)->client->tls_cipher);
}

static int get_suite_name(lua_State *l)
{
    lua_push(l, suite_of(l).name);
    return 1;
}

static int get_suite_id(lua_State *l)
{
    char text[sizeof("0xffff")];

    (void)snprintf(text, sizeof(text), "0x%04x", suite_of(l).id);
    lua_pushstring(l, text);
    return 1;
}

/* Sessions are resumed by tickets, and have no id. */
static int get_session_id(lua_State *l)
{
    (void)lua_this(l, "ssl"); /* reports misuse */
    lua_push(l, STR_NONE);
    return 1;
}

/* ---- signatures ---- */

/* An argument whose length is the next one. */
static struct str sized_text(lua_State *l, int at)
{
    struct str text = lua_text(l, at);
    lua_Integer n = luaL_checkinteger(l, at + 1);

    luaL_argcheck(l, n >= 0 && (size_t)n <= text.n, at + 1, "not within the text");
    return str_sub(text, 0, (size_t)n);
}

static int get_upvalue(lua_State *l)
{
    lua_pushvalue(l, lua_upvalueindex(1));
    return 1;
}

/* handle:importPublicKey(der, length). Its get() returns the key, or nil if it is invalid. */
static int import_key(lua_State *l)
{
    struct str der = sized_text(l, 2);

    (void)lua_this(l, "handle"); /* reports misuse */
    lua_createtable(l, 0, 1);
    if (signature_key_is_valid(der))
        lua_push(l, der);
    else
        lua_pushnil(l);
    lua_pushcclosure(l, get_upvalue, 1);
    lua_setfield(l, -2, "get");
    return 1;
}

/* handle:verifySignature(hash, key, signature, length, text, length) */
static int verify_signature(lua_State *l)
{
    struct str hash = lua_text(l, 2), key = lua_isnil(l, 3) ? STR_NONE : lua_text(l, 3);
    struct str signature = sized_text(l, 4), text = sized_text(l, 6);
    struct err err;

    (void)lua_this(l, "handle"); /* reports misuse */
    if (signature_verify(hash, key, signature, text, &err)) {
        lua_pushboolean(l, false);
        lua_pushstring(l, err.text);
    } else {
        lua_pushboolean(l, true);
        lua_pushnil(l);
    }
    return 2;
}

void lua_add_tls(lua_State *l, struct lua_script *s)
{
    static const luaL_Reg none[] = {{NULL, NULL}};
    static const luaL_Reg handle[] = {
        {"importPublicKey", import_key}, {"verifySignature", verify_signature}, {NULL, NULL}};
    static const luaL_Reg ssl[] = {
        {"parsedSubjectPeerCertificate", get_subject},
        {"urlEncodedPemEncodedPeerCertificateChain", get_chain},
        {"ciphersuiteString", get_suite_name},
        {"ciphersuiteId", get_suite_id},
        {"sessionId", get_session_id},
        {NULL, NULL},
    };

    lua_add_type(l, s, "subject", none, NULL);
    lua_add_methods(l, s, "handle", handle);
    lua_add_methods(l, s, "ssl", ssl);
    for (size_t i = 0; i < COUNT(fields); i++)
        lua_add_numbered(l, s, fields[i].type, fields[i].name, get_field, i);
}
