#include "cmd/modules/notify/server/message.h"

#include <ctype.h>

#include "mesh/base/bounded.h"
#include "mesh/base/text.h"

const char *const message_format_names[MESSAGE_FORMATS] = {"alertmanager", "slack", "text"};

/* The alerts of one message, the most urgent first. */
struct chosen {
    const struct alert **items;
    size_t count, left_out;
    struct str group;
};

static const char *status_of(const struct alert *x)
{
    return x->sending == ALERT_RESOLVED ? "resolved" : "firing";
}

static const char *severity_of(const struct alert *x)
{
    static const char *const names[] = {"info", "warning", "critical", "info"};

    if (x->sending && x->sending != ALERT_RESOLVED)
        return names[x->sending];
    return names[x->told ? x->told : x->due];
}

/* ---- Alertmanager's webhook ---- */

/* Write the facts in this range that all the alerts share. */
static void write_facts(const struct chosen *c, size_t from, size_t to, struct json_writer *w)
{
    for (size_t k = from; k < to; k++) {
        size_t i = 1;

        while (i < c->count && str_eq(c->items[i]->facts[k], c->items[0]->facts[k]))
            i++;
        if (i == c->count)
            json_str_if(w, fact_names[k], c->items[0]->facts[k]);
    }
}

static void write_labels(const struct message *m, const struct chosen *c, const char *labels,
                         const char *annotations, struct json_writer *w)
{
    size_t same = 1;

    while (same < c->count && severity_of(c->items[same]) == severity_of(c->items[0]))
        same++;
    json_object(w, labels);
    write_facts(c, 0, FACT_SUMMARY, w);
    json_str(w, "mesh", m->mesh);
    if (same == c->count)
        json_cstr(w, "severity", severity_of(c->items[0]));
    json_end(w);
    json_object(w, annotations);
    write_facts(c, FACT_SUMMARY, FACTS, w);
    json_end(w);
}

static void write_webhook(const struct message *m, const struct chosen *c, struct buf *out)
{
    struct json_writer w = json_writer(out);

    json_object(&w, NULL);
    json_cstr(&w, "version", "4");
    json_strf(&w, "groupKey", "%.*s/%.*s", STR_ARG(m->mesh), STR_ARG(c->group));
    json_uint(&w, "truncatedAlerts", c->left_out);
    json_cstr(&w, "status", status_of(c->items[0]));
    json_cstr(&w, "receiver", "weft");
    json_object(&w, "groupLabels");
    json_str(&w, "mesh", m->mesh);
    json_end(&w);
    write_labels(m, c, "commonLabels", "commonAnnotations", &w);
    json_cstr(&w, "externalURL", "");
    json_array(&w, "alerts");
    for (size_t i = 0; i < c->count; i++) {
        const struct alert *x = c->items[i];

        json_object(&w, NULL);
        json_cstr(&w, "status", status_of(x));
        write_labels(m, &(struct chosen){.items = &x, .count = 1}, "labels", "annotations", &w);
        json_time(&w, "startsAt", x->since_ms);
        if (x->sending == ALERT_RESOLVED)
            json_time(&w, "endsAt", x->until_ms);
        else
            json_cstr(&w, "endsAt", "0001-01-01T00:00:00Z");
        json_cstr(&w, "generatorURL", "");
        json_str(&w, "fingerprint", x->fingerprint);
        json_end(&w);
    }
    json_end(&w);
    json_end(&w);
}

/* ---- text ---- */

/* The @ of an instance such as web@2 stays, so that a command can be copied. Discord also finds
 * these two mentions within a word. */
static bool is_mention(struct str text, size_t at)
{
    const struct str name = str_sub(text, at + 1, text.n);

    return at == 0 || !isalnum((unsigned char)text.p[at - 1]) ||
           str_starts_nocase(name, STR("everyone")) || str_starts_nocase(name, STR("here"));
}

/* Append a text in which a chat finds no mention, link, tag or end of a code block. */
static void add_plain(struct buf *out, const char *label, struct str text)
{
    buf_adds(out, text.n > 0 ? label : "");
    for (size_t i = 0; i < text.n; i++) {
        const char c = text.p[i];

        if (c == '@' && is_mention(text, i))
            buf_adds(out, "(at)");
        else if (c == '<')
            buf_adds(out, "\u2039");
        else if (c == '`')
            buf_addc(out, '\'');
        else if (c == '(' && i > 0 && text.p[i - 1] == ']')
            buf_adds(out, " (");
        else
            buf_addc(out, c);
    }
}

static void add_alert(const struct message *m, const struct alert *x, struct buf *out)
{
    static const char *const headings[] = {"INFO", "WARNING", "CRITICAL", "RESOLVED"};
    const struct str description = x->facts[FACT_DESCRIPTION];
    const bool is_one_sentence = str_eq(description, x->facts[FACT_ACTION]);

    buf_printf(out, "%s in %.*s", headings[x->sending], STR_ARG(m->mesh));
    add_plain(out, ": ", x->facts[FACT_SUMMARY]);
    if (x->sending == ALERT_RESOLVED) {
        if (is_one_sentence)
            add_plain(out, "\nwas: ", description);
        buf_adds(out, "\nfrom ");
        time_format(out, x->since_ms, false);
        buf_adds(out, " to ");
        time_format(out, x->until_ms, false);
    } else if (x->sending) {
        if (!is_one_sentence && !str_eq(description, x->facts[FACT_SUMMARY]))
            add_plain(out, "\nseen: ", description);
        buf_adds(out, "\nsince: ");
        time_format(out, x->since_ms, false);
        add_plain(out, ", ", x->facts[FACT_REVISION]);
        add_plain(out, "\nnext: ", x->facts[FACT_ACTION]);
    }
    buf_addc(out, '\n');
}

static void write_text(const struct message *m, const struct chosen *c, struct buf *out)
{
    size_t shown = 0;

    for (; shown < c->count; shown++) {
        const size_t before = out->n;

        buf_adds(out, shown > 0 ? "\n" : "");
        add_alert(m, c->items[shown], out);
        if (shown > 0 && out->n > MESSAGE_TEXT_MAX) {
            buf_truncate(out, before);
            break;
        }
    }
    if (shown < c->count + c->left_out)
        buf_printf(out, "\nand %zu more: weft status\n", c->count + c->left_out - shown);
}

/* A code block keeps the chat from reading asterisks and underscores as markup. */
static void write_slack(const struct message *m, const struct chosen *c, struct buf *out)
{
    struct json_writer w = json_writer(out);
    struct buf text;

    buf_init(&text, out->max);
    buf_adds(&text, "```\n");
    write_text(m, c, &text);
    buf_adds(&text, "```");
    json_object(&w, NULL);
    json_str(&w, "text", buf_str(&text));
    json_end(&w);
    buf_done(&text);
}

/* ---- all formats ---- */

static void write_chosen(const struct message *m, const struct chosen *c, struct buf *out)
{
    if (m->format == MESSAGE_ALERTMANAGER)
        write_webhook(m, c, out);
    else if (m->format == MESSAGE_SLACK)
        write_slack(m, c, out);
    else
        write_text(m, c, out);
}

/* As in Alertmanager's messages, the alerts of the group that still fire are repeated. */
static enum alert_state state_of(const struct message *m, const struct alerts *all,
                                 const struct alert *x)
{
    const bool is_repeated = m->format == MESSAGE_ALERTMANAGER && str_eq(x->group, all->group);

    return !x->sending && is_repeated ? x->told : x->sending;
}

void message_write(const struct message *m, const struct alerts *all, struct buf *out)
{
    static const enum alert_state order[] = {ALERT_CRITICAL, ALERT_WARNING, ALERT_RESOLVED};
    const struct alert *items[ALERTS_MAX];
    struct chosen c = {.items = items, .group = all->group};
    const struct map_entry *e;

    for (size_t k = 0; k < COUNT(order); k++) {
        for (size_t i = 0; (e = map_each(&all->by_key, &i));) {
            const struct alert *x = e->value;

            if (state_of(m, all, x) == order[k])
                NEXT_IN(items, c.count) = x;
        }
    }
    if (c.count == 0)
        return;
    c.left_out = items[0]->sending == ALERT_RESOLVED ? 0 : all->left_out;
    write_chosen(m, &c, out);
}

void message_write_info(const struct message *m, struct str name, struct str summary,
                        int64_t wall_ms, struct buf *out)
{
    const struct alert info = {.facts = {[FACT_NAME] = name, [FACT_SUMMARY] = summary},
                               .fingerprint = name,
                               .since_ms = wall_ms};
    const struct alert *x = &info;

    write_chosen(m, &(struct chosen){.items = &x, .count = 1, .group = name}, out);
}
