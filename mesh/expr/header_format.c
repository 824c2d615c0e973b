#include "mesh/expr/header_format.h"

#include <string.h>

#include "mesh/expr/cel.h"
#include "mesh/expr/operator.h"
#include "mesh/expr/time_form.h"

/* Limit (Documents): Size of the argument of a variable in a header's value.
 * If exceeded: The document is refused. */
#define ARGUMENT_MAX 256u

/* "DS_RX_BEG:US_TX_BEG:ms". The clock is one of milliseconds. */
static int parse_span(struct str argument, struct attribute_ref *out, struct err *err)
{
    struct str rest = argument;

    if (!str_cut(&rest, ':', &out->name) || !str_cut(&rest, ':', &out->other))
        return err_set(err, ERR_INVALID, "%%COMMON_DURATION%% needs two moments and a unit, as in %%COMMON_DURATION(DS_RX_BEG:US_TX_BEG:ms)%%");
    if (moment_find(out->name) == MOMENT_NONE || moment_find(out->other) == MOMENT_NONE)
        return err_set(err, ERR_UNSUPPORTED, "%%COMMON_DURATION(%.*s)%% with moments other than DS_RX_BEG, DS_RX_END, US_TX_BEG, US_RX_BEG, US_RX_END, DS_TX_BEG and DS_TX_END", STR_ARG(argument));
    if (!str_eq(rest, STR("ms")))
        return err_set(err, ERR_UNSUPPORTED, "%%COMMON_DURATION(%.*s)%% in a unit other than ms", STR_ARG(argument));
    return 1;
}

/* Of an operator that shows nothing here. */
static int fail_unknown(struct str command, struct str name, struct err *err)
{
    const char *why = operator_refused(name);

    return why ? err_set(err, ERR_DENIED, "%%%.*s%% is not supported: %s", STR_ARG(command), why)
               : err_set(err, ERR_UNSUPPORTED, "%%%.*s%%", STR_ARG(command));
}

/* "NAME", "NAME(X)", "NAME(X?Y)" of the text between two '%'. */
static int parse_command(struct str command, struct header_piece *out, struct err *err)
{
    struct str rest = command, name = command, argument = STR_NONE;
    enum attribute_value_kind kind;
    uint64_t max = 0;

    if (str_cut(&rest, '(', &name)) {
        size_t end;

        if (!str_find(rest, STR(")"), &end) || end > ARGUMENT_MAX)
            return err_set(err, ERR_INVALID, "%%%.*s%% has no closing ')'", STR_ARG(command));
        for (size_t i = end; str_ends(name, STR("CEL")) && i < rest.n; i++) /* an expression may have some of its own */
            end = rest.p[i] == ')' ? i : end;
        argument = str_sub(rest, 0, end);
        rest = str_sub(rest, end, rest.n);
    }
    if (!operator_find(name, &argument, &out->attribute))
        return fail_unknown(command, name, err);
    kind = attribute_kind(out->attribute.id);
    if (kind == VALUE_TIME && !time_form_check(argument))
        return err_set(err, ERR_UNSUPPORTED, "%%%.*s%%", STR_ARG(command));
    if (out->attribute.id == ATTRIBUTE_EXPRESSION && cel_check_whole(argument, err))
        return -1;
    if (kind == VALUE_WORD && argument.n == 0)
        return err_set(err, ERR_INVALID, "%%%.*s%% needs an argument, as in %%ENVIRONMENT(RACK)%%", STR_ARG(command));
    if (kind == VALUE_FIELD && argument.n == 0)
        return err_set(err, ERR_INVALID, "%%%.*s%% needs the name of a header, as in %%REQ(x-user)%%", STR_ARG(command));
    if (kind == VALUE_IP && argument.n > 0 && !str_uint(argument, 0, 128, &max))
        return err_set(err, ERR_INVALID, "%%%.*s%%: in brackets stands how many bits of the address are shown", STR_ARG(command));
    max = 0;
    if (kind != VALUE_FIELD && kind != VALUE_TIME && kind != VALUE_WORD && kind != VALUE_SPAN && kind != VALUE_CLAIM && kind != VALUE_IP && argument.n > 0)
        return err_set(err, ERR_INVALID, "%%%.*s%% takes no argument", STR_ARG(command));
    out->attribute.name = argument;
    if (rest.n > 1 && str_cut(&rest, ':', &name) && !str_uint(rest, 1, SIZE_MAX, &max))
        return err_set(err, ERR_INVALID, "%%%.*s%%: behind ':' stands how many characters are shown", STR_ARG(command));
    out->max = (size_t)max;
    if (kind == VALUE_SPAN)
        return parse_span(argument, &out->attribute, err);
    if (kind != VALUE_FIELD)
        return 1;
    out->attribute.other = argument;
    if (!str_cut(&out->attribute.other, '?', &out->attribute.name)) {
        out->attribute.name = argument;
        out->attribute.other = STR_NONE;
    }
    return 1;
}

/* Up to the '%' that closes it; an argument may hold some of its own. */
static bool cut_command(struct str *rest, struct str *command)
{
    struct str whole = *rest, behind;
    size_t open, end;

    if (!str_cut(rest, '%', command))
        return false;
    if (!str_find(*command, STR("("), &open))
        return true;
    behind = str_sub(whole, open, whole.n);
    if (!str_find(behind, STR(")"), &end) || open + end < command->n)
        return true;
    behind = str_sub(behind, end, behind.n);
    if (!str_find(behind, STR("%"), &end))
        return true;
    *command = str_sub(whole, 0, whole.n - behind.n + end);
    *rest = str_sub(whole, command->n + 1, whole.n);
    return true;
}

/* Cuts the next piece off. 1: there is one; 0: the end; -1: what comes is not a format. */
static int next_piece(struct str *rest, struct header_piece *out, struct err *err)
{
    const char *at = rest->n ? memchr(rest->p, '%', rest->n) : NULL;
    struct str command;

    *out = (struct header_piece){.text = STR_NONE};
    if (rest->n == 0)
        return 0;
    if (at != rest->p) {
        out->text = at ? str_sub(*rest, 0, (size_t)(at - rest->p)) : *rest;
        *rest = str_sub(*rest, out->text.n, rest->n);
        return 1;
    }
    *rest = str_sub(*rest, 1, rest->n);
    if (!cut_command(rest, &command))
        return err_set(err, ERR_INVALID,
                       "a single '%%': write \"%%%%\", or a variable such "
                       "as %%DOWNSTREAM_REMOTE_ADDRESS%%");
    if (command.n > 0)
        return parse_command(command, out, err);
    out->text = STR("%");
    return 1;
}

struct header_format header_format_literal(struct arena *a, struct str text)
{
    return (struct header_format){.text = arena_str(a, text)};
}

struct header_format header_format_compile(struct arena *a, struct str text)
{
    struct header_format f = header_format_literal(a, text);
    struct str rest = f.text;
    struct header_piece *pieces, ignored;
    size_t room = 1;
    struct err err;

    if (!str_has(text, '%'))
        return f;
    while (next_piece(&rest, &ignored, &err) > 0)
        room++;
    f.pieces = pieces = ARENA_ARRAY(a, room, struct header_piece);
    for (rest = f.text; next_piece(&rest, &pieces[f.count], &err) > 0; f.count++) {
        struct attribute_ref *r = &pieces[f.count].attribute;

        if (r->id != ATTRIBUTE_NONE && attribute_kind(r->id) == VALUE_WORD)
            r->name = arena_str(a, r->name); /* with a NUL */
        if (r->id != ATTRIBUTE_NONE && attribute_kind(r->id) == VALUE_FIELD) {
            r->name = arena_lower(a, r->name);
            r->other = arena_lower(a, r->other);
        }
    }
    return f;
}

/* ---- the grammar, which is narrower than what can be read here: Istio's own, as Envoy had it ---- */

enum place { IN_TEXT, IN_NAME, IN_ARGUMENT, IN_LIST, IN_STRING, BEHIND_STRING, BEHIND_LIST, BEHIND_ARGUMENT, NOWHERE };

/* Of what is not listed, blanks are passed over; anything else leads to `other`. */
static const struct {
    const char *marks; /* pairs of a mark and the place behind it, as a digit */
    enum place other;
} grammar[] = {
    [IN_NAME] = {"%0(2", IN_NAME},           [IN_ARGUMENT] = {"[3", IN_STRING},
    [IN_LIST] = {"\"4", NOWHERE},            [IN_STRING] = {")7\"5", IN_STRING},
    [BEHIND_STRING] = {",3]6", NOWHERE},     [BEHIND_LIST] = {")7", NOWHERE},
    [BEHIND_ARGUMENT] = {"%0", NOWHERE},
};

static enum place place_behind(enum place at, char mark)
{
    for (const char *m = grammar[at].marks; *m; m += 2) {
        if (*m == mark)
            return (enum place)(m[1] - '0');
    }
    return mark == ' ' ? at : grammar[at].other;
}

static int fail_grammar(struct str value, enum place at, struct err *err)
{
    static const char *const wants[] = {
        [IN_LIST] = "inside [ ] stand strings in double quotes",
        [BEHIND_STRING] = "behind a string stands ',' or ']'",
        [BEHIND_LIST] = "behind ']' stands ')'",
        [BEHIND_ARGUMENT] = "behind ')' stands '%'",
    };

    return err_set(err, ERR_INVALID, "\"%.*s\": %s", STR_ARG(value),
                   wants[at] ? wants[at] : "a variable is not closed by '%'; a single '%' is written \"%%\"");
}

static int check_grammar(struct str value, struct err *err)
{
    enum place at = IN_TEXT, next;

    for (size_t i = 0; i < value.n; i++) {
        char mark = value.p[i];
        bool has_more = i + 1 < value.n;

        if (at == IN_TEXT) {
            if (mark != '%')
                continue;
            if (!has_more)
                return fail_grammar(value, IN_NAME, err);
            if (value.p[i + 1] == '%')
                i++;
            else
                at = IN_NAME;
            continue;
        }
        if (at == IN_STRING && mark == '\\') {
            i++;
            continue;
        }
        next = place_behind(at, mark);
        if (next == NOWHERE)
            return fail_grammar(value, at, err);
        at = next;
    }
    return at == IN_TEXT ? 0 : fail_grammar(value, IN_NAME, err);
}

int log_format_check(struct str text, struct err *err)
{
    struct header_piece piece;
    struct err found;
    bool is_unsupported = false;
    int step;

    while ((step = next_piece(&text, &piece, &found))) {
        if (step > 0)
            continue;
        *err = found;
        if (found.code != ERR_UNSUPPORTED)
            return -1;
        is_unsupported = true; /* what is wrong behind it comes first */
    }
    return is_unsupported ? -1 : 0;
}

enum attribute header_format_find(struct str text, bool (*is_wanted)(enum attribute))
{
    struct header_piece piece;
    struct err ignored;

    while (next_piece(&text, &piece, &ignored) > 0) {
        if (piece.attribute.id != ATTRIBUTE_NONE && is_wanted(piece.attribute.id))
            return piece.attribute.id;
    }
    return ATTRIBUTE_NONE;
}

/* The agent's environment may hold secrets, and whoever writes a VirtualService could have them sent to his own service. */
static bool is_for_logs(enum attribute a)
{
    return a == ATTRIBUTE_EXPRESSION || a == ATTRIBUTE_ENVIRONMENT || attribute_scope(a) == SCOPE_SHOWN;
}

int header_format_check(struct str text, struct err *err)
{
    struct err found;
    enum attribute hidden;

    for (size_t i = 0; i < text.n; i++) {
        unsigned char c = (unsigned char)text.p[i];

        if ((c < 0x20 && c != '\t') || c == 0x7f)
            return err_set(err, ERR_INVALID,
                           "the value of a header may not hold control characters or line ends");
    }
    if (check_grammar(text, err))
        return -1;
    hidden = header_format_find(text, is_for_logs);
    if (hidden != ATTRIBUTE_NONE)
        return err_set(err, ERR_UNSUPPORTED, "%%%.*s%s%% in the value of a header", STR_ARG(attribute_name(BY_OPERATOR, hidden)),
                       attribute_kind(hidden) == VALUE_WORD ? "()" : "");
    if (!log_format_check(text, &found))
        return 0;
    return err_set(err, found.code, "%s%s", found.text, found.code == ERR_UNSUPPORTED ? " in the value of a header" : "");
}
