#include "mesh/os/problems.h"

#include <pthread.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <time.h>

#include "mesh/base/buf.h"
#include "mesh/base/clock.h"
#include "mesh/base/mem.h"
#include "mesh/base/metric_text.h"
#include "mesh/os/news.h"

struct problem {
    struct problem *next, **from; /* *from points to this one */
    enum problem_code code;
    struct str text;    /* owned */
    struct str subject; /* owned; empty if a slot owns it */
    int64_t until_ms;   /* 0 if a slot owns it */
};

/* Like the log, the list of raised problems belongs to the process. */
static struct {
    pthread_mutex_t lock;
    struct problem *first, **end;
    atomic_uint changes;
} raised = {.lock = PTHREAD_MUTEX_INITIALIZER, .end = &raised.first};

struct str problem_code_name(enum problem_code code)
{
    static const char *const names[] = {
        [PROBLEM_NOTE] = "",
        [PROBLEM_NOTE_SETTINGS] = "settings",
        [PROBLEM_NOTE_CONSUL] = "consul-needed",
        [PROBLEM_NOTE_KILLED] = "killed",
        [PROBLEM_NOTE_DRAIN] = "drain",
#define PROBLEM(name, code, meaning) [PROBLEM_##name] = (code),
#include "mesh/os/problem_codes.def"
#undef PROBLEM
    };

    assert((size_t)code < COUNT(names));
    return str_from(names[code]);
}

unsigned problems_changes(void)
{
    return atomic_load_explicit(&raised.changes, memory_order_relaxed);
}

/* A sentence is one line. */
PRINTF_LIKE(1, 0) static struct str format(const char *fmt, va_list ap)
{
    struct buf text;
    struct str copy;

    buf_init(&text, PROBLEM_TEXT_MAX);
    buf_vprintf(&text, fmt, ap);
    for (size_t i = 0; i < text.n; i++) {
        if (text.p[i] == '\n')
            text.p[i] = ' ';
    }
    copy = str_copy(buf_str(&text));
    buf_done(&text);
    return copy;
}

/* ---- raised problems; put(), drop() and find_held() need the lock ---- */

/* Takes `text`. `p` may be NULL. */
static struct problem *put(struct problem *p, enum problem_code code, struct str text)
{
    if (p) {
        str_free(p->text);
    } else {
        p = MEM_NEW(struct problem);
        p->from = raised.end;
        *raised.end = p;
        raised.end = &p->next;
        raised.changes++;
        news_announce();
    }
    p->code = code;
    p->text = text;
    return p;
}

static void drop(struct problem *p)
{
    *p->from = p->next;
    if (p->next)
        p->next->from = p->from;
    else
        raised.end = p->from;
    str_free(p->text);
    str_free(p->subject);
    mem_free(p);
    raised.changes++;
    news_announce();
}

PRINTF_LIKE(3, 0)
static void fill_slot(struct problem **slot, enum problem_code code, const char *fmt, va_list ap)
{
    struct str text = format(fmt, ap);

    pthread_mutex_lock(&raised.lock);
    *slot = put(*slot, code, text);
    pthread_mutex_unlock(&raised.lock);
}

void problem_raise(struct problem **slot, enum problem_code code, const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    fill_slot(slot, code, fmt, ap);
    va_end(ap);
}

void problem_raise_note(struct problem **slot, const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    fill_slot(slot, PROBLEM_NOTE, fmt, ap);
    va_end(ap);
}

void problem_clear(struct problem **slot)
{
    if (!*slot)
        return;
    pthread_mutex_lock(&raised.lock);
    drop(*slot);
    pthread_mutex_unlock(&raised.lock);
    *slot = NULL;
}

static struct problem *find_held(struct str subject, enum problem_code code)
{
    struct problem *p = raised.first;

    while (p && !(p->until_ms && p->code == code && str_eq(p->subject, subject)))
        p = p->next;
    return p;
}

/* Takes `text`. */
static void hold(struct str subject, enum problem_code code, int64_t hold_ms, struct str text)
{
    struct problem *p;

    pthread_mutex_lock(&raised.lock);
    p = put(find_held(subject, code), code, text);
    if (!p->until_ms)
        p->subject = str_copy(subject);
    p->until_ms = clock_running_ms() + hold_ms;
    pthread_mutex_unlock(&raised.lock);
}

void problem_raise_for(int64_t hold_ms, enum problem_code code, const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    hold(STR(""), code, hold_ms, format(fmt, ap));
    va_end(ap);
}

void problem_raise_on(struct str subject, enum problem_code code, const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    hold(subject, code, PROBLEM_RECENT_MS, format(fmt, ap));
    va_end(ap);
}

void problem_keep_on(struct str subject, enum problem_code code, const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    hold(subject, code, INT64_MAX / 2, format(fmt, ap));
    va_end(ap);
}

void problem_clear_on(struct str subject, enum problem_code code)
{
    struct problem *p;

    pthread_mutex_lock(&raised.lock);
    p = find_held(subject, code);
    if (p)
        drop(p);
    pthread_mutex_unlock(&raised.lock);
}

/* ---- lists ---- */

static size_t count_code(const struct problem_list *l, size_t end, struct str code)
{
    size_t count = 0;

    for (size_t i = 0; i < end; i++)
        count += str_eq(l->codes[i], code);
    return count;
}

/* Many problems of one kind must not hide another kind: the last repetition of a code gives way. */
static bool make_room(struct problem_list *l, struct str code)
{
    size_t at = l->count - 1;

    if (count_code(l, l->count, code) > 0)
        return false;
    while (at > 0 && count_code(l, at, l->codes[at]) == 0)
        at--;
    if (at == 0)
        return false;
    str_free(l->items[at]);
    for (l->count--; at < l->count; at++) {
        l->items[at] = l->items[at + 1];
        l->codes[at] = l->codes[at + 1];
    }
    return true;
}

static struct problem_list *list_for(struct problems *p, enum problem_code code)
{
    return code <= PROBLEM_NOTE_LAST ? &p->notes : &p->problems;
}

/* Add a sentence with the code `name`, unless the list has it. Takes `text`. */
static void add(struct problem_list *l, struct str name, struct str text)
{
    bool is_new = true;

    for (size_t i = 0; i < l->count && is_new; i++)
        is_new = !str_eq(l->items[i], text);
    if (!is_new || (l->count == PROBLEMS_MAX && !make_room(l, name))) {
        str_free(text);
        return;
    }
    l->codes[l->count] = name;
    l->items[l->count++] = text;
}

void problems_add(struct problems *p, enum problem_code code, const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    add(list_for(p, code), problem_code_name(code), format(fmt, ap));
    va_end(ap);
}

void problems_note(struct problems *p, const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    add(&p->notes, STR(""), format(fmt, ap));
    va_end(ap);
}

void problems_add_reported(struct problems *p, struct str code, struct str text)
{
    add(code.n > 0 ? &p->problems : &p->notes, code, str_copy(str_sub(text, 0, PROBLEM_TEXT_MAX)));
}

void problems_add_all(struct problems *p, const struct problems *from)
{
    for (size_t i = 0; i < from->problems.count; i++)
        add(&p->problems, from->problems.codes[i], str_copy(from->problems.items[i]));
    for (size_t i = 0; i < from->notes.count; i++)
        add(&p->notes, from->notes.codes[i], str_copy(from->notes.items[i]));
}

void problems_add_raised(struct problems *p)
{
    int64_t now = clock_running_ms();

    pthread_mutex_lock(&raised.lock);
    for (struct problem *x = raised.first, *next; x; x = next) {
        next = x->next;
        if (x->until_ms && x->until_ms <= now)
            drop(x);
        else
            add(list_for(p, x->code), problem_code_name(x->code), str_copy(x->text));
    }
    pthread_mutex_unlock(&raised.lock);
}

void problems_done(struct problems *p)
{
    while (p->problems.count)
        str_free(p->problems.items[--p->problems.count]);
    while (p->notes.count)
        str_free(p->notes.items[--p->notes.count]);
}

void problems_metric(const struct problems *p, struct buf *out)
{
    const struct problem_list *l = &p->problems;

    if (l->count > 0)
        metric_head(out, "weft_problems", "gauge", "Problems that weft status reports, by code.");
    for (size_t i = 0; i < l->count; i++) {
        if (count_code(l, i, l->codes[i]) == 0)
            buf_printf(out, "weft_problems{code=\"%.*s\"} %zu\n", STR_ARG(l->codes[i]),
                       count_code(l, l->count, l->codes[i]));
    }
}

bool problem_leaves_port_open(struct str code)
{
    return str_eq(code, problem_code_name(PROBLEM_APPLICATION_EXPOSED)) ||
           str_eq(code, problem_code_name(PROBLEM_CAPTURE_REFUSED));
}
