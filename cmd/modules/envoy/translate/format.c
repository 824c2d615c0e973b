/* Formats of access logs and of header values. Envoy rejects a listener or a route table for one
 * operator that it does not know, so each is written anew from its attribute, in the spelling of
 * Envoy 1.36. One that Envoy lacks becomes "-" and a problem. */
#include "cmd/modules/envoy/translate/parts.h"

struct format {
    struct translator *t;
    bool is_log; /* only logs can load formatters */
    bool needs_queryless;
    struct buf out;
};

/* Only Istio's own build of Envoy has them. */
static bool is_lacking(enum attribute a)
{
    return (a >= ATTRIBUTE_DOWNSTREAM_PEER_WORKLOAD && a <= ATTRIBUTE_UPSTREAM_PEER_METADATA) ||
           a == ATTRIBUTE_PEER_NAMESPACE;
}

static bool uses_lacking(const struct expression *e)
{
    bool uses = (e->op == CEL_ATTRIBUTE || e->op == CEL_HAS) && is_lacking(e->attribute.id);

    for (size_t i = 0; !uses && i < e->count; i++)
        uses = uses_lacking(&e->operands[i]);
    return uses;
}

bool envoy_has_attributes(struct translator *t, const struct expression *e, struct str text)
{
    size_t at;

    if (!uses_lacking(e) && !str_find(text, STR("request.auth."), &at))
        return true;
    envoy_problem(t,
                  "Envoy has neither labels of peers nor request.auth, so it logs without the "
                  "expression %.*s; remove them from it",
                  STR_ARG(text));
    return false;
}

static void add_literal(struct buf *out, struct str text)
{
    for (size_t i = 0; i < text.n; i++)
        buf_add(out, text.p[i] == '%' ? STR("%%") : str_sub(text, i, 1));
}

static bool can_evaluate(struct format *f, struct str text)
{
    struct err ignored; /* it was checked when it was applied */
    struct expression *e = cel_compile(&f->t->arena, text, &ignored);
    bool can = e && envoy_has_attributes(f->t, e, text);

    cel_free(e);
    return can;
}

/* The text between the two '%', without a length. Empty: Envoy has no such operator here. */
static struct str command_of(struct format *f, const struct attribute_ref *a)
{
    struct arena *arena = &f->t->arena;
    struct str name = attribute_name(BY_OPERATOR, a->id);

    switch (a->id) {
    case ATTRIBUTE_REQUEST_QUERY:
    case ATTRIBUTE_QUERY_PARAM:
    case ATTRIBUTE_SPAN_ID:
    case ATTRIBUTE_UPSTREAM_SERVER_NAME:
        return STR_NONE;
    case ATTRIBUTE_UPSTREAM_CLUSTER_RAW:
        return STR("UPSTREAM_CLUSTER");
    case ATTRIBUTE_GRPC_STATUS_CONSTANT:
        return STR("GRPC_STATUS(SNAKE_STRING)");
    case ATTRIBUTE_TOKEN_CLAIM:
        return arena_printf(arena,
                            "DYNAMIC_METADATA(" ENVOY_JWT_FILTER ":" ENVOY_JWT_PAYLOAD ":%.*s)",
                            STR_ARG(a->name));
    case ATTRIBUTE_METADATA:
        return arena_printf(arena, "DYNAMIC_METADATA(%.*s)", STR_ARG(a->name));
    case ATTRIBUTE_FILTER_STATE:
        return arena_printf(arena, "FILTER_STATE(%.*s:PLAIN)", STR_ARG(a->name));
    case ATTRIBUTE_COMMON_DURATION:
        return arena_printf(arena, "%s(%.*s:%.*s:ms)", str_cstr(name), STR_ARG(a->name),
                            STR_ARG(a->other));
    case ATTRIBUTE_EXPRESSION:
        if (!f->is_log || !can_evaluate(f, a->name))
            return STR_NONE;
        break;
    case ATTRIBUTE_REQ_WITHOUT_QUERY:
        if (!f->is_log)
            return STR_NONE;
        f->needs_queryless = true;
        break;
    default:
        break;
    }
    if (name.n == 0 || a->name.n == 0)
        return name;
    if (attribute_kind(a->id) == VALUE_IP) /* a mask */
        return STR_NONE;
    return arena_printf(arena, "%s(%.*s%s%.*s)", str_cstr(name), STR_ARG(a->name),
                        a->other.n ? "?" : "", STR_ARG(a->other));
}

/* Envoy takes a length only behind these. */
static bool takes_length(enum attribute a)
{
    return attribute_kind(a) == VALUE_FIELD || attribute_kind(a) == VALUE_WORD ||
           attribute_kind(a) == VALUE_CLAIM;
}

static void add_operator(struct format *f, const struct header_piece *p)
{
    struct translator *t = f->t;
    struct str value, command;
    struct buf name;

    if (p->attribute.id == ATTRIBUTE_ENVIRONMENT &&
        telemetry_variable(snapshot_telemetry(t->rules, t->listener), p->attribute.name, &value)) {
        add_literal(&f->out, p->max ? str_sub(value, 0, p->max) : value);
        return;
    }
    command = command_of(f, &p->attribute);
    if (command.n > 0 && p->max == 0) {
        buf_printf(&f->out, "%%%.*s%%", STR_ARG(command));
        return;
    }
    if (command.n > 0 && takes_length(p->attribute.id)) {
        buf_printf(&f->out, "%%%.*s:%zu%%", STR_ARG(command), p->max);
        return;
    }
    buf_addc(&f->out, '-');
    value = attribute_name(BY_OPERATOR, p->attribute.id);
    buf_init(&name, ERR_TEXT_MAX);
    if (value.n > 0)
        buf_printf(&name, "%%%.*s%%", STR_ARG(value));
    else
        attribute_print(&p->attribute, &name);
    envoy_problem(t,
                  "Envoy writes \"-\" for %.*s in %s, because it lacks that operator or its "
                  "argument; use another",
                  STR_ARG(name.n ? buf_str(&name) : STR("Istio's metadata")),
                  f->is_log ? "access logs" : "headers");
    buf_done(&name);
}

static struct str rewritten(struct format *f, const struct header_format *from)
{
    struct str text;

    buf_init(&f->out, SIZE_MAX / 2);
    if (from->count == 0)
        add_literal(&f->out, from->text);
    for (size_t i = 0; i < from->count; i++) {
        if (from->pieces[i].attribute.id == ATTRIBUTE_NONE)
            add_literal(&f->out, from->pieces[i].text);
        else
            add_operator(f, &from->pieces[i]);
    }
    text = arena_str(&f->t->arena, buf_str(&f->out));
    buf_done(&f->out);
    return text;
}

void envoy_header_value(struct translator *t, struct msg m, struct str name,
                        const struct header_format *value)
{
    msg_text(m, "key", name);
    msg_text(m, "value", rewritten(&(struct format){.t = t}, value));
}

/* Formats nest no deeper than the documents that they come from. */
static void rewrite_strings(struct format *f, struct node *n)
{
    if (n->kind == NODE_STRING) {
        const struct header_format from = header_format_compile(&f->t->arena, n->text);

        n->text = rewritten(f, &from);
    }
    for (struct node *c = n->first; c; c = c->next)
        rewrite_strings(f, c);
}

void envoy_log_format(struct translator *t, struct msg m, const struct access_log_format *from)
{
    struct format f = {.t = t, .is_log = true};
    struct node *format = node_copy(m.arena, from->source);

    rewrite_strings(&f, format);
    msg_bool(m, "omit_empty_values", from->omits_empty);
    if (format->kind == NODE_MAP)
        msg_put(m, "json_format", format);
    else
        msg_text(m, "text_format_source.inline_string",
                 str_ends(format->text, STR("\n"))
                     ? format->text
                     : arena_printf(m.arena, "%.*s\n", STR_ARG(format->text)));
    if (f.needs_queryless)
        msg_extension(m, "formatters[]", "envoy.formatter.req_without_query",
                      MSG_QUERYLESS_FORMATTER);
}
