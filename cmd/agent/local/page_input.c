#include "cmd/agent/local/page_input.h"

#include <ctype.h>

#include "cmd/agent/config/module.h"
#include "cmd/agent/config/services.h"
#include "mesh/document/settings.h"
#include "mesh/format/node.h"
#include "proxy/rpc/response_warning.h"
#include "proxy/rpc/serve.h"

#define NAME_BYTES 64u /* of a name, as far as it is compared and shown */

/* ---- the tables ---- */

#define AT(member) .offset = offsetof(struct page_query, member)
#define ROWS(...)  ((const struct request_member[]){__VA_ARGS__, {0}})

#define SERVICE_OR_HOST                                                                            \
    {"service", REQUEST_TEXT, AT(service), .selects_instances = true,                              \
     .about = "Without it, the request applies to the whole host."}
#define DEADLINE                                                                                   \
    {"deadline", REQUEST_DURATION, AT(deadline_ms), .if_empty = "the default applies",             \
     .about = "How long a drain waits for connections (30s by default), or its end for health."}
#define REASON {"reason", REQUEST_TEXT, AT(reason), .about = "A text for the audit log."}

const struct page_input page_takes_nothing = {0};

const struct page_input page_takes_level = {
    .query =
        ROWS({"level", REQUEST_TEXT, AT(level), .about = "`error`, `warn`, `info` or `debug`."})};

const struct page_input page_takes_generation = {
    .query = ROWS(
        {"generation", REQUEST_NUMBER, AT(generation), .about = "That of the first response."})};

const struct page_input page_takes_service = {
    .query = ROWS({"service", REQUEST_TEXT, AT(service), .is_required = true,
                   .about = "[NAMESPACE/]NAME[@INSTANCE]"}),
    .takes_service_keys = true};

/* A mistyped request must not pass for one about the whole host. */
const struct page_input page_takes_drain = {.query = ROWS(SERVICE_OR_HOST, DEADLINE, REASON),
                                            .strict_without = "service"};
const struct page_input page_takes_undrain = {.query = ROWS(SERVICE_OR_HOST, DEADLINE),
                                              .strict_without = "service"};
const struct page_input page_takes_shutdown = {.query = ROWS(DEADLINE, REASON),
                                               .strict_without = "service"};
const struct page_input page_takes_preview = {.query = ROWS(SERVICE_OR_HOST)};

const struct page_input page_takes_heartbeat = {
    .query = ROWS({"service", REQUEST_TEXT, AT(service), .is_required = true},
                  {"failure", REQUEST_TEXT, AT(failure), .about = "Why it is unhealthy.",
                   .if_empty = "the service counts as healthy"})};

const struct page_input page_takes_port = {
    .query = ROWS({"port", REQUEST_COUNT, AT(port), .is_required = true, .max = UINT16_MAX})};

static const struct page_input *const inputs[] = {&page_takes_level,     &page_takes_generation,
                                                  &page_takes_service,   &page_takes_undrain,
                                                  &page_takes_heartbeat, &page_takes_port};

const struct page *page_of_modules(size_t index)
{
    for (size_t i = 0; agent_modules[i]; i++) {
        for (const struct page *p = agent_modules[i]->pages; p && p->path; p++) {
            if (index-- == 0)
                return p;
        }
    }
    return NULL;
}

/* Those of the pages that only read, and those by which the server's routes limit a change. */
#define OTHER_NAMES                                                                                \
    "to path method caller status failed waiting summary edges paths kinds avoided after limit "   \
    "trials outside namespace instance announce confirm delete"

/* ---- names without a row ---- */

struct check {
    struct request_reader reader;
    const struct page_input *input;
    bool is_strict;
};

/* Keep the letters and digits, in lower case. */
static struct str fold(struct str name, char text[NAME_BYTES])
{
    size_t n = 0;

    for (size_t i = 0; i < name.n && n < NAME_BYTES; i++) {
        text[n] = (char)tolower((unsigned char)name.p[i]);
        n += isalnum((unsigned char)name.p[i]) != 0;
    }
    return (struct str){text, n};
}

static size_t common_prefix(struct str a, struct str b)
{
    size_t n = 0;

    while (n < a.n && n < b.n && a.p[n] == b.p[n])
        n++;
    return n;
}

static bool has_swapped_letters(struct str a, struct str b)
{
    const size_t i = common_prefix(a, b);

    return a.n == b.n && i + 1 < a.n && a.p[i] == b.p[i + 1] && a.p[i + 1] == b.p[i] &&
           str_eq(str_sub(a, i + 2, a.n), str_sub(b, i + 2, b.n));
}

/* A slip of the keys counts for any known name. For a name of the page itself, so does another form
 * of the word, such as fail, failed or failureReason for failure. */
static bool resembles(struct str name, struct str known, bool is_own)
{
    char name_text[NAME_BYTES], known_text[NAME_BYTES];
    const struct str a = fold(name, name_text), b = fold(known, known_text);
    const size_t slips = is_own && b.n >= 6 ? 2 : 1, shared = common_prefix(a, b);
    size_t at;

    if (b.n < (is_own ? 4 : 6))
        return str_eq(a, b);
    if (str_distance(a, b, slips) <= slips || has_swapped_letters(a, b))
        return true;
    return is_own && (str_find(a, b, &at) || (shared == a.n && shared >= 3 && 2 * shared >= b.n) ||
                      (shared >= 4 && 2 * shared >= MAX(a.n, b.n)));
}

static bool resembles_row(struct str name, const struct request_member *m, bool is_own)
{
    while (m && m->name && !resembles(name, str_from(m->name), is_own))
        m++;
    return m && m->name;
}

static bool resembles_service_key(struct str name)
{
    struct str key = name;

    (void)str_cut(&name, '.', &key); /* as in label.app */
    for (size_t i = 0; i < services_ini.type_count; i++) {
        const struct schema *s = services_ini.types[i].schema;

        for (size_t k = 0; k < s->count; k++) {
            if (resembles(key, str_from(s->fields[k].name), false))
                return true;
        }
    }
    return false;
}

static bool resembles_input(struct str name, const struct page_input *input, bool is_own)
{
    return input &&
           (resembles_row(name, input->query, is_own) || resembles_row(name, input->body, is_own));
}

static bool has_meaning(const struct page_input *own, struct str name)
{
    struct str others = STR(OTHER_NAMES), other;
    const struct page *page;

    for (size_t i = 0; i < COUNT(inputs); i++) {
        if (resembles_input(name, inputs[i], false))
            return true;
    }
    for (size_t i = 0; (page = page_of_modules(i)); i++) {
        if (resembles_input(name, page->input, false))
            return true;
    }
    while (str_next(&others, ' ', &other)) {
        if (resembles(name, other, false))
            return true;
    }
    return resembles_input(name, own, true) || resembles(name, STR("dryRun"), true) ||
           (own->takes_service_keys && resembles_service_key(name));
}

static struct str list_names(const struct request_member *m, struct arena *a)
{
    struct str list = str_from(m ? m->name : "nothing");

    while (m && (++m)->name)
        list = arena_printf(a, "%.*s, %s", STR_ARG(list), m->name);
    return list;
}

static int refuse(const struct check *x, struct str what, struct err *err)
{
    struct arena *a = x->reader.arena;
    const struct str query = list_names(x->input->query, a);
    const struct str body =
        x->input->takes_service_keys ? STR("keys of services.d") : list_names(x->input->body, a);

    return err_set(err, ERR_INVALID,
                   "%.*s: this page takes %.*s in its query, and %.*s in its body", STR_ARG(what),
                   STR_ARG(query), STR_ARG(body));
}

/* The result fits into the quoted string of a header. */
static struct str printable(struct str name, struct arena *a)
{
    const size_t n = MIN(name.n, NAME_BYTES);
    char *text = arena_alloc(a, n + 1);

    for (size_t i = 0; i < n; i++)
        text[i] = isprint((unsigned char)name.p[i]) && !strchr("\"\\", name.p[i]) ? name.p[i] : '?';
    return (struct str){text, n};
}

static int on_unknown(struct request_reader *reader, struct str name, struct err *err)
{
    const struct check *x = CONTAINER(reader, struct check, reader);
    const struct str shown = printable(name, reader->arena);

    if (x->is_strict || has_meaning(x->input, name))
        return refuse(x, arena_printf(reader->arena, "\"%.*s\" is unknown here", STR_ARG(shown)),
                      err);
    request_warn(reader,
                 arena_printf(reader->arena, "%.*s is unknown, and was ignored", STR_ARG(shown)));
    return 0;
}

/* ---- bodies ---- */

static bool is_of_name(char c)
{
    return isalnum((unsigned char)c) || c == '_' || c == '-';
}

/* Does the word stand as a name does in a form, in YAML or in broken JSON, or alone? */
static bool is_name(struct str before, struct str after)
{
    after = str_trim(
        str_sub(after, str_starts(after, STR("\"")) || str_starts(after, STR("'")), SIZE_MAX));
    return str_starts(after, STR("=")) || str_starts(after, STR(":")) ||
           str_ends(before, STR(" name=\"")) ||
           ((before.n == 0 || str_ends(before, STR("&"))) &&
            (after.n == 0 || str_starts(after, STR("&"))));
}

static int check_text(struct check *x, struct str text, struct err *err)
{
    size_t start = 0;

    if (x->is_strict)
        return refuse(x, STR("the body is not expected"), err);
    for (size_t i = 0; i <= text.n; i++) {
        const struct str word = str_sub(text, start, i - start);

        if (i < text.n && is_of_name(text.p[i]))
            continue;
        if (word.n && is_name(str_sub(text, 0, start), str_sub(text, i, SIZE_MAX)) &&
            has_meaning(x->input, word))
            return on_unknown(&x->reader, word, err);
        start = i + 1;
    }
    request_warn(&x->reader, STR("the body is not expected, and was ignored"));
    return 0;
}

/* The reader of services.d judges the keys and their values. */
static void warn_of_empty_keys(struct check *x, const struct node *keys)
{
    struct arena *a = x->reader.arena;

    for (const struct node *n = keys->first; n; n = n->next) {
        if (n->kind == NODE_STRING && n->text.n == 0)
            request_warn(&x->reader,
                         arena_printf(a, "%.*s is empty, so %s", STR_ARG(printable(n->key, a)),
                                      str_has(n->key, '.') ? "it is set to an empty text"
                                                           : "it counts as not set"));
    }
}

static int check_body(struct check *x, struct str text, struct err *err)
{
    static const struct request_member none[] = {{0}};
    struct node *body;
    const bool is_json = request_parse(text, x->reader.arena, &body, err) == 0;

    if (x->input->body)
        return is_json ? request_check_object(&x->reader, body, x->input->body, NULL, err) : -1;
    if (x->input->takes_service_keys) {
        if (is_json)
            warn_of_empty_keys(x, body);
        return 0;
    }
    if (is_json && request_is_void(body))
        return 0;
    if (is_json && body->kind == NODE_MAP)
        return request_check_object(&x->reader, body, none, NULL, err);
    return check_text(x, str_trim(text), err);
}

/* ---- the check ---- */

static bool has_parameter(const struct serve_request *r, const char *name, struct arena *a)
{
    struct str value;

    return request_parameter(r->query, str_from(name), a, &value);
}

bool page_input_check(const struct page_input *input, struct serve_request *r, struct arena *a,
                      struct page_query *out)
{
    static const struct request_member none[] = {{0}};
    struct check x = {.reader = {.arena = a, .on_unknown = on_unknown},
                      .input = input,
                      .is_strict =
                          (input->strict_with && has_parameter(r, input->strict_with, a)) ||
                          (input->strict_without && !has_parameter(r, input->strict_without, a))};
    struct err err;

    *out = (struct page_query){.deadline_ms = -1, .wait_ms = -1};
    if (request_check_query(&x.reader, r->query, input->query ? input->query : none, out, &err) ||
        check_body(&x, r->body, &err)) {
        serve_answer(r, 400, "text/plain", str_from(err.text));
        return false;
    }
    for (const struct node *n = x.reader.warnings ? x.reader.warnings->first : NULL; n; n = n->next)
        serve_header(r, "warning", arena_printf(a, "299 - \"%.*s\"", STR_ARG(n->text)));
    serve_warn(r, x.reader.warnings, WARNING_SENTENCE);
    return true;
}
