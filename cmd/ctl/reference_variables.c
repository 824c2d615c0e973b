#include "cmd/ctl/reference_variables.h"

#include "mesh/expr/attribute.h"

static const char *const arguments[VALUE_KINDS] = {
    [VALUE_FIELD] = "(NAME)",
    [VALUE_SPAN] = "(FROM:TO:ms)",
    [VALUE_TIME] = "(FORMAT)",
    [VALUE_WORD] = "(ARGUMENT)",
};

static const char *const scopes[] = {
    [SCOPE_ANY] = "all traffic",
    [SCOPE_HTTP] = "HTTP",
    [SCOPE_PEER] = "clients with a certificate",
    [SCOPE_TOKEN] = "requests with a token",
    [SCOPE_SHOWN] = "logs, of connections opened after the log began to use it",
};

static void put_name(struct buf *b, enum attribute_naming by, enum attribute a)
{
    struct str name = attribute_name(by, a);
    const char *argument = arguments[attribute_kind(a)];

    if (name.n > 0 && by == BY_OPERATOR)
        buf_printf(b, "`%%%.*s%s%%`", STR_ARG(name), argument ? argument : "");
    else if (str_ends(name, STR("[")))
        buf_printf(b, "`%.*s%s]`", STR_ARG(name), by == BY_PATH ? "'NAME'" : "NAME");
    else if (name.n > 0)
        buf_printf(b, "`%.*s`", STR_ARG(name));
    buf_adds(b, " | ");
}

static bool has_name(enum attribute a)
{
    return attribute_name(BY_OPERATOR, a).n > 0 || attribute_name(BY_PATH, a).n > 0 ||
           attribute_name(BY_KEY, a).n > 0;
}

void reference_variables(struct buf *out)
{
    buf_adds(out, "# Variables\n\n"
                  "The values of a request or connection, by their names in log formats and header "
                  "values, in\n[expressions](telemetry.md#expressions), and in the `when` "
                  "of an AuthorizationPolicy.\nThey mean the same as in Envoy and Istio. Envoy's "
                  "alternative names, such as\n`%REQUEST_HEADER(NAME)%`, and "
                  "[a few further forms](telemetry.md#variables) also work.\n\n"
                  "| Format | Expression | Condition | Known for |\n|---|---|---|---|\n");
    for (enum attribute a = ATTRIBUTE_NONE + 1; a < ATTRIBUTES; a++) {
        if (!has_name(a))
            continue;
        buf_adds(out, "| ");
        for (enum attribute_naming by = BY_OPERATOR; by < ATTRIBUTE_NAMINGS; by++)
            put_name(out, by, a);
        buf_printf(out, "%s |\n", scopes[attribute_scope(a)]);
    }
    buf_adds(out, "\nWritten by `make reference` from the table of attributes.\n");
}
