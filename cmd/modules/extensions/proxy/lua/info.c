/* streamInfo() and connection(): the attributes that logs and policies also use. */
#include "cmd/modules/extensions/proxy/lua/lua_parts.h"

#include "mesh/base/uninitialized.h"
#include "proxy/telemetry/attributes.h"

/* The attribute is the second upvalue of the method. */
static struct attribute_value value_of(lua_State *l, const char *type,
                                       char scratch[ATTRIBUTE_TEXT_MAX], enum attribute *which)
{
    const struct lua_side *x = lua_this(l, type);
    struct attribute_ref a = {.id = (enum attribute)lua_tointeger(l, lua_upvalueindex(2))};

    *which = a.id;
    return attribute_get(extension_info(x->stage->run), &a, scratch);
}

static int push_text(lua_State *l, const char *type)
{
    const struct lua_side *x = lua_this(l, type);
    struct attribute_ref a = {.id = (enum attribute)lua_tointeger(l, lua_upvalueindex(2))};
    UNINITIALIZED char scratch[ATTRIBUTE_TEXT_MAX];

    lua_push(l, attribute_text(extension_info(x->stage->run), &a, scratch));
    return 1;
}

static int get_text(lua_State *l)
{
    return push_text(l, "streamInfo");
}

static int get_certificate_text(lua_State *l)
{
    return push_text(l, "ssl");
}

static int get_certificate_time(lua_State *l)
{
    UNINITIALIZED char scratch[ATTRIBUTE_TEXT_MAX];
    enum attribute which;
    struct attribute_value v = value_of(l, "ssl", scratch, &which);

    lua_pushinteger(l, v.is_there ? (lua_Integer)(v.number / 1000) : 0);
    return 1;
}

static int has_certificate(lua_State *l)
{
    lua_pushboolean(l, extension_info(lua_this(l, "ssl")->stage->run)->client->xfcc.n > 0);
    return 1;
}

static int push_ssl(lua_State *l, struct lua_side *x)
{
    if (extension_info(x->stage->run)->client->is_tls)
        lua_push_object(x, l, "ssl");
    else
        lua_pushnil(l);
    return 1;
}

static int get_connection_ssl(lua_State *l)
{
    return push_ssl(l, lua_this(l, "connection"));
}

static int get_info_ssl(lua_State *l)
{
    return push_ssl(l, lua_this(l, "streamInfo"));
}

static int get_dynamic_metadata(lua_State *l)
{
    lua_push_object(lua_this(l, "streamInfo"), l, "dynamicMetadata");
    return 1;
}

static int get_filter_state(lua_State *l)
{
    lua_push_object(lua_this(l, "streamInfo"), l, "filterState");
    return 1;
}

/* Istio configures no virtual clusters. */
static int get_virtual_cluster(lua_State *l)
{
    (void)lua_this(l, "streamInfo"); /* reports misuse */
    lua_push(l, STR_NONE);
    return 1;
}

/* No filter of weft sets any. */
static int get_typed_metadata(lua_State *l)
{
    (void)lua_this(l, "streamInfo"); /* reports misuse */
    lua_pushnil(l);
    return 1;
}

static int drain_connection(lua_State *l)
{
    extension_drain_client(lua_this(l, "streamInfo")->stage->run);
    return 0;
}

/* ---- tables ---- */

struct attribute_method {
    const char *name;
    lua_CFunction function;
    enum attribute attribute;
};

/* Add methods to an existing type. */
static void add_attribute_methods(lua_State *l, struct lua_script *s, const char *type,
                                  const struct attribute_method *rows, size_t count)
{
    for (size_t i = 0; i < count; i++)
        lua_add_numbered(l, s, type, rows[i].name, rows[i].function, rows[i].attribute);
}

void lua_add_info(lua_State *l, struct lua_script *s)
{
    static const luaL_Reg info[] = {{"dynamicMetadata", get_dynamic_metadata},
                                    {"filterState", get_filter_state},
                                    {"downstreamSslConnection", get_info_ssl},
                                    {"virtualClusterName", get_virtual_cluster},
                                    {"dynamicTypedMetadata", get_typed_metadata},
                                    {"drainConnectionUponCompletion", drain_connection},
                                    {NULL, NULL}};
    static const luaL_Reg connection[] = {{"ssl", get_connection_ssl}, {NULL, NULL}};
    static const luaL_Reg ssl[] = {{"peerCertificatePresented", has_certificate},
                                   {"peerCertificateValidated", has_certificate},
                                   {NULL, NULL}};
    static const struct attribute_method info_rows[] = {
        {"protocol", get_text, ATTRIBUTE_PROTOCOL},
        {"routeName", get_text, ATTRIBUTE_ROUTE_NAME},
        {"downstreamLocalAddress", get_text, ATTRIBUTE_DOWNSTREAM_LOCAL_ADDRESS},
        {"downstreamDirectLocalAddress", get_text, ATTRIBUTE_DOWNSTREAM_LOCAL_ADDRESS},
        {"downstreamRemoteAddress", get_text, ATTRIBUTE_DOWNSTREAM_REMOTE_ADDRESS},
        {"downstreamDirectRemoteAddress", get_text, ATTRIBUTE_DOWNSTREAM_DIRECT_REMOTE_ADDRESS},
        {"requestedServerName", get_text, ATTRIBUTE_REQUESTED_SERVER_NAME},
    };
    static const struct attribute_method ssl_rows[] = {
        {"issuerPeerCertificate", get_certificate_text, ATTRIBUTE_DOWNSTREAM_PEER_ISSUER},
        {"serialNumberPeerCertificate", get_certificate_text, ATTRIBUTE_DOWNSTREAM_PEER_SERIAL},
        {"sha256PeerCertificateDigest", get_certificate_text,
         ATTRIBUTE_DOWNSTREAM_PEER_FINGERPRINT},
        {"urlEncodedPemEncodedPeerCertificate", get_certificate_text,
         ATTRIBUTE_DOWNSTREAM_PEER_CERT},
        {"validFromPeerCertificate", get_certificate_time, ATTRIBUTE_DOWNSTREAM_PEER_CERT_START},
        {"expirationPeerCertificate", get_certificate_time, ATTRIBUTE_DOWNSTREAM_PEER_CERT_END},
        {"tlsVersion", get_certificate_text, ATTRIBUTE_DOWNSTREAM_TLS_VERSION},
    };

    lua_add_type(l, s, "streamInfo", info, NULL);
    lua_add_type(l, s, "connection", connection, NULL);
    lua_add_type(l, s, "ssl", ssl, NULL);
    lua_add_metadata(l, s);
    add_attribute_methods(l, s, "streamInfo", info_rows, COUNT(info_rows));
    add_attribute_methods(l, s, "ssl", ssl_rows, COUNT(ssl_rows));
}
