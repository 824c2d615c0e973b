#include "pki/jwt.h"

#include "mesh/base/text.h"
#include "mesh/format/json.h"

static const struct node *read_map(struct str json, struct arena *a)
{
    struct node *n;
    struct err err;

    return json_read(json, a, &n, &err) == 0 && n->kind == NODE_MAP ? n : NULL;
}

/* Returns an empty string if the member is absent or not a string. */
static struct str text_member(const struct node *map, struct str name)
{
    const struct node *n = node_get(map, name);

    return n && n->kind == NODE_STRING ? n->text : STR_NONE;
}

bool jwt_read(struct str token, struct arena *a, struct jwt *out)
{
    struct str rest = token, head, json, claims;
    const struct node *header;

    *out = (struct jwt){0};
    if (token.n > JWT_BYTES_MAX || !str_cut(&rest, '.', &head) ||
        !str_cut(&rest, '.', &out->payload) || rest.n == 0 || str_has(rest, '.'))
        return false;
    out->text = str_sub(token, 0, head.n + 1 + out->payload.n);
    if (!base64url_decode_arena(head, a, &json) ||
        !base64url_decode_arena(out->payload, a, &claims) ||
        !base64url_decode_arena(rest, a, &out->signature))
        return false;
    header = read_map(json, a);
    if (!header || node_get(header, STR("crit")))
        return false;
    out->claims = read_map(claims, a);
    out->alg = text_member(header, STR("alg"));
    out->kid = text_member(header, STR("kid"));
    return out->alg.n > 0;
}
