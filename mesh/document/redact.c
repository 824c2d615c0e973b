#include "mesh/document/redact.h"

#include "mesh/format/json.h"
#include "mesh/kinds/kinds.h"

#define FREE_TEXT (1u << 31) /* beside the flags of fields: every text that is not a name */

static const unsigned hidden_flags[] = {
    [REDACT_FOR_VIEW] = FIELD_SECRET | FIELD_SENSITIVE | FIELD_KEY_SET,
    [REDACT_FOR_ADMIN] = FIELD_SECRET,
    [REDACT_FOR_AGENT] = 0,
    [REDACT_FOR_OTHERS] = FIELD_SECRET | FIELD_SENSITIVE | FREE_TEXT,
};

/* The fields and annotations whose texts another namespace may read. */
static const struct str naming_fields = STR_INIT(
    "name namespace kind group host hosts sniHosts gateways exportTo subset service address "
    "addresses bind protocol appProtocol network locality serviceAccount credentialName "
    "labels matchLabels selector sourceLabels sourceNamespace principals notPrincipals namespaces "
    "notNamespaces serviceAccounts notServiceAccounts ports notPorts methods notMethods key "
    "hostname hostnames sectionName gatewayClassName");
static const struct str naming_annotations = STR_INIT(
    "weft/owner weft/locked weft/gateway-scope weft/floor weft/floor-except weft/shared-providers "
    "weft/expected weft/calls-by-address weft/monitors weft/destination-rules-of "
    "networking.istio.io/exportTo");

static bool is_scalar(const struct node *n)
{
    return n->kind != NODE_MAP && n->kind != NODE_LIST;
}

static bool has_private_key(struct str text)
{
    size_t at;

    return str_find(text, STR("PRIVATE KEY-----"), &at);
}

/* ---- fields ---- */

static bool replace_values(struct node *n, struct str with)
{
    bool found = n->text.n > 0;

    if (found) {
        n->kind = NODE_STRING;
        n->text = with;
    }
    for (struct node *c = n->first; c; c = c->next)
        found = replace_values(c, with) || found;
    return found;
}

/* RFC 7518, section 6: "k" is a symmetric key, and every private key has "d". */
static bool has_secret_member(const struct node *n)
{
    bool found = str_eq(n->key, STR("k")) || str_eq(n->key, STR("d"));

    for (const struct node *c = n->first; c && !found; c = c->next)
        found = has_secret_member(c);
    return found;
}

bool redact_is_public_key_set(struct str text)
{
    struct node *root;
    struct arena a;
    struct err ignored;
    bool is_public;

    arena_init(&a);
    is_public = json_read(text, &a, &root, &ignored) == 0 && !has_secret_member(root);
    arena_done(&a);
    return is_public;
}

static bool is_free_text(const struct field *f)
{
    static const enum field_type without_text[] = {
        FIELD_WORD,   FIELD_BOOL,     FIELD_INT32, FIELD_UINT32,  FIELD_UINT64,
        FIELD_DOUBLE, FIELD_DURATION, FIELD_ENUM,  FIELD_UINT32S, FIELD_NUMBERS};

    for (size_t i = 0; i < COUNT(without_text); i++) {
        if (f->type == without_text[i])
            return false;
    }
    return !f->message && !str_has_word(naming_fields, str_from(f->name));
}

static bool redact_message(const struct schema *s, struct node *message, unsigned flags,
                           struct str with);

static bool redact_field(const struct field *f, struct node *n, unsigned flags, struct str with)
{
    bool found = false;

    if ((flags & FREE_TEXT) && is_free_text(f))
        return replace_values(n, with);
    if (f->flags & flags)
        return !((f->flags & FIELD_KEY_SET) && redact_is_public_key_set(n->text)) &&
               replace_values(n, with);
    if (!f->message)
        return false;
    if (f->type == FIELD_MESSAGE || f->type == FIELD_EMBED)
        return redact_message(f->message, n, flags, with);
    for (struct node *c = n->first; c; c = c->next)
        found = redact_message(f->message, c, flags, with) || found;
    return found;
}

static bool redact_message(const struct schema *s, struct node *message, unsigned flags,
                           struct str with)
{
    bool found = false;

    for (struct node *c = message->first; s && c; c = c->next) {
        const struct field *f = schema_find(s, c->key);

        found = (f && redact_field(f, c, flags, with)) || found;
    }
    return found;
}

/* A PEM file often holds the key together with the certificate. */
static bool redact_private_keys(struct node *n)
{
    bool found = has_private_key(n->text) && replace_values(n, STR(SCHEMA_REDACTED));

    for (struct node *c = n->first; c; c = c->next)
        found = redact_private_keys(c) || found;
    return found;
}

/* ---- annotations ---- */

/* The schemas of kinds have no cycles. */
static bool has_field(const struct schema *s, unsigned flags)
{
    for (size_t i = 0; s && i < s->count; i++) {
        if ((s->fields[i].flags & flags) || has_field(s->fields[i].message, flags))
            return true;
    }
    return false;
}

/* kubectl and kapp write JSON. Other tools compress the copy, and are recognized by the key. */
static bool is_copy(const struct node *annotation)
{
    size_t at;

    if (str_has_word(STR("weft/vm-config weft/plugin-config"), annotation->key))
        return false; /* modules read them */
    return str_starts(str_trim(annotation->text), STR("{")) ||
           str_find(annotation->key, STR("applied"), &at);
}

/* A copy may hold an earlier secret, so what the spec holds now does not matter. No agent reads a
 * copy. */
static bool redact_annotations(const struct kind *k, struct node *annotations,
                               enum redact_reader reader)
{
    unsigned flags = hidden_flags[reader == REDACT_FOR_AGENT ? REDACT_FOR_VIEW : reader];
    bool found = false;

    for (struct node *c = annotations->first; c; c = c->next) {
        if (has_private_key(c->text) || (is_copy(c) && (!k || has_field(k->spec, flags))) ||
            (reader == REDACT_FOR_OTHERS && !str_has_word(naming_annotations, c->key)))
            found = replace_values(c, STR(SCHEMA_REDACTED)) || found;
    }
    return found;
}

/* ---- documents ---- */

static bool redact_spec(const struct kind *k, struct node *spec, enum redact_reader reader)
{
    bool found;

    if (reader == REDACT_FOR_AGENT)
        return false;
    if (!k) { /* there is no table that says which of its fields are secret */
        spec->first = spec->last = NULL;
        spec->count = 0;
        return true;
    }
    found = redact_message(k->spec, spec, hidden_flags[reader], STR(SCHEMA_REDACTED));
    if (k->id == KIND_CREDENTIAL || reader != REDACT_FOR_ADMIN)
        found = redact_private_keys(spec) || found;
    return found;
}

bool redact_document(struct node *root, enum redact_reader reader)
{
    const struct kind *k = kind_of_document(root);
    struct node *annotations = node_path(root, "metadata.annotations");
    struct node *spec = node_get(root, STR("spec"));
    bool found = annotations && redact_annotations(k, annotations, reader);

    return (spec && redact_spec(k, spec, reader)) || found;
}

bool redact_clear_message(const struct schema *s, struct node *message)
{
    return redact_message(s, message, FIELD_SENSITIVE, STR(""));
}

bool redact_is_placeholder(const struct node *n)
{
    bool found = false;

    if (is_scalar(n))
        return str_eq(n->text, STR(SCHEMA_REDACTED));
    for (const struct node *c = n->first; c; c = c->next) {
        if (redact_is_placeholder(c))
            found = true;
        else if (c->text.n || c->first)
            return false;
    }
    return found;
}
