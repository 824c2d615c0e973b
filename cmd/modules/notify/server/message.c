#include "cmd/modules/notify/server/message.h"

#include <ctype.h>

#include "mesh/base/bounded.h"

/* Limit (Telemetry): Size of a notification for a chat room, apart from its first cause.
 * If exceeded: Further causes are only counted. */
#define MESSAGE_TEXT_MAX 1900u

struct message {
    const struct alert *alerts[ALERTS_MAX]; /* the most urgent first */
    size_t count, left_out;
    struct str group;
};

/* ---- Alertmanager's webhook ---- */

static const char *status_of(const struct alert *x)
{
    return x->news == NEWS_ENDED ? "resolved" : "firing";
}

/* Write the facts in this range that all the alerts share. */
static void write_facts(struct json_writer *w, const char *name, size_t from, size_t to,
                        const struct alert *const *alerts, size_t count)
{
    json_object(w, name);
    for (size_t k = from; k < to; k++) {
        size_t i = 1;

        while (i < count && str_eq(alerts[i]->facts[k], alerts[0]->facts[k]))
            i++;
        if (i == count)
            json_str_if(w, fact_names[k], alerts[0]->facts[k]);
    }
    json_end(w);
}

static void write_webhook(const struct message *m, struct json_writer *w)
{
    json_cstr(w, "version", "4");
    json_strf(w, "groupKey", "%.*s/%.*s", STR_ARG(m->alerts[0]->facts[FACT_MESH]),
              STR_ARG(m->group));
    json_uint(w, "truncatedAlerts", m->left_out);
    json_cstr(w, "status", status_of(m->alerts[0]));
    json_cstr(w, "receiver", "weft");
    write_facts(w, "groupLabels", FACT_MESH, FACT_MESH + 1, m->alerts, m->count);
    write_facts(w, "commonLabels", 0, FACT_SUMMARY, m->alerts, m->count);
    write_facts(w, "commonAnnotations", FACT_SUMMARY, FACT_SINCE, m->alerts, m->count);
    json_cstr(w, "externalURL", "");
    json_array(w, "alerts");
    for (size_t i = 0; i < m->count; i++) {
        const struct alert *x = m->alerts[i];

        json_object(w, NULL);
        json_cstr(w, "status", status_of(x));
        write_facts(w, "labels", 0, FACT_SUMMARY, &x, 1);
        write_facts(w, "annotations", FACT_SUMMARY, FACT_SINCE, &x, 1);
        json_str(w, "startsAt", x->facts[FACT_SINCE]);
        json_str(w, "endsAt",
                 x->news == NEWS_ENDED ? x->facts[FACT_UNTIL] : STR("0001-01-01T00:00:00Z"));
        json_cstr(w, "generatorURL", "");
        json_str(w, "fingerprint", x->facts[FACT_FINGERPRINT]);
        json_end(w);
    }
    json_end(w);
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

/* Append a text in which a chat finds no mention, tag or end of the code block. */
static void add_plain(struct buf *out, const char *label, struct str text)
{
    buf_adds(out, text.n > 0 ? label : "");
    for (size_t i = 0; i < text.n; i++) {
        if (text.p[i] == '@' && is_mention(text, i))
            buf_adds(out, "(at)");
        else if (text.p[i] == '<')
            buf_adds(out, "\u2039");
        else
            buf_addc(out, text.p[i] == '`' ? '\'' : text.p[i]);
    }
}

static void add_alert(const struct alert *x, struct buf *out)
{
    const struct str summary = x->facts[FACT_SUMMARY];

    add_plain(out, "\n", x->news == NEWS_ENDED ? STR("resolved") : x->facts[FACT_SEVERITY]);
    add_plain(out, " in ", x->facts[FACT_MESH]);
    add_plain(out, ": ", summary);
    if (!str_eq(x->facts[FACT_DESCRIPTION], summary))
        add_plain(out, "\nseen: ", x->facts[FACT_DESCRIPTION]);
    add_plain(out, "\nsince: ", x->facts[FACT_SINCE]);
    add_plain(out, ", ", x->facts[FACT_REVISION]);
    if (x->news == NEWS_ENDED)
        add_plain(out, "\nuntil: ", x->facts[FACT_UNTIL]);
    else if (!str_eq(x->facts[FACT_ACTION], summary))
        add_plain(out, "\nnext: ", x->facts[FACT_ACTION]);
    buf_addc(out, '\n');
}

/* A code block keeps the chat from reading asterisks and brackets as markup. */
static void write_text(const struct message *m, struct json_writer *w)
{
    struct buf text;
    size_t shown = 0;

    buf_init(&text, SIZE_MAX);
    for (; shown < m->count; shown++) {
        const size_t before = text.n;

        add_alert(m->alerts[shown], &text);
        if (shown > 0 && text.n > MESSAGE_TEXT_MAX) {
            buf_truncate(&text, before);
            break;
        }
    }
    if (shown < m->count + m->left_out)
        buf_printf(&text, "\nand %zu more: weft status\n", m->count + m->left_out - shown);
    json_strf(w, "text", "```%s```", buf_cstr(&text));
    buf_done(&text);
}

/* ---- both formats ---- */

static struct str write_message(const struct message *m, bool is_text, struct arena *a)
{
    struct json_writer w;
    struct buf out;
    struct str body;

    buf_init(&out, SIZE_MAX);
    w = json_writer(&out);
    json_object(&w, NULL);
    (is_text ? write_text : write_webhook)(m, &w);
    json_end(&w);
    body = arena_str(a, buf_str(&out));
    buf_done(&out);
    return body;
}

enum urgency { URGENCY_CRITICAL, URGENCY_WARNING, URGENCY_ENDED, URGENCIES };

static enum urgency urgency_of(const struct alert *x)
{
    if (x->news == NEWS_ENDED)
        return URGENCY_ENDED;
    return facts_are_critical(x->facts) ? URGENCY_CRITICAL : URGENCY_WARNING;
}

struct str message_of_alerts(const struct alerts *all, bool is_text, struct arena *a)
{
    struct message m = {.group = all->group};
    const struct map_entry *e;

    for (enum urgency urgency = 0; urgency < URGENCIES; urgency++) {
        for (size_t i = 0; (e = map_each(&all->by_key, &i));) {
            const struct alert *x = e->value;
            /* As in Alertmanager's messages, the alerts of the group that still fire. */
            const bool is_repeated = !is_text && str_eq(x->facts[FACT_GROUP], all->group);

            if (urgency_of(x) == urgency && (x->news || is_repeated))
                NEXT_IN(m.alerts, m.count) = x;
            if (x->news == NEWS_BEGAN)
                m.left_out = all->left_out;
        }
    }
    return m.count > 0 ? write_message(&m, is_text, a) : STR_NONE;
}

struct str message_of_info(struct str name, struct str summary, const char *mesh, struct str time,
                           bool is_text, struct arena *a)
{
    const struct alert info = {.facts = {[FACT_NAME] = name,
                                         [FACT_MESH] = str_from(mesh),
                                         [FACT_SEVERITY] = STR("info"),
                                         [FACT_SUMMARY] = summary,
                                         [FACT_SINCE] = time,
                                         [FACT_FINGERPRINT] = name}};

    return write_message(&(struct message){.alerts = {&info}, .count = 1, .group = name}, is_text,
                         a);
}
