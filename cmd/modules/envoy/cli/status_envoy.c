/* What weft status and weft doctor show of Envoys. */
#include <stdio.h>

#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "cmd/host/doctor/doctor.h"
#include "cmd/modules/envoy/cli/local_envoy.h"

#define LABEL_COLUMNS 12u
#define HOSTS_NAMED   5u
#define POLL_MS       200

static void print_row(const char *label, struct str text)
{
    if (text.n == 0)
        return;
    printf("%-*s", (int)LABEL_COLUMNS, label);
    screen_print(text);
    putchar('\n');
}

static struct str problem_sentence(const struct local_envoy_problem *p, struct arena *a)
{
    return arena_printf(a, "%.*s: %.*s", STR_ARG(p->text), STR_ARG(p->remedy));
}

static void print_text(const struct local_envoy *e, struct arena *a)
{
    struct screen_page page;

    screen_page_begin(&page, false);
    if (!e->problems) {
        print_row("status", STR("OK: nothing needs attention"));
    } else {
        print_row("status", arena_printf(a, "NOT OK: %.*s", STR_ARG(e->problems->text)));
        print_row("next", e->problems->remedy);
        for (const struct local_envoy_problem *p = e->problems->next; p; p = p->next)
            print_row("problem", problem_sentence(p, a));
    }
    print_row("host", arena_printf(a, "%.*s (%.*s)", STR_ARG(e->host), STR_ARG(e->host_id)));
    print_row("envoy", e->version);
    print_row("serving", e->is_serving ? STR("yes") : e->version.n ? STR("no") : STR_NONE);
    print_row("server", e->source);
    if (e->certificate_end.n > 0)
        print_row("certificate", arena_printf(a, "until %s", str_cstr(e->certificate_end)));
    screen_page_end(&page, LABEL_COLUMNS);
}

static void print_json(const struct local_envoy *e, struct arena *a)
{
    struct output_object o;
    struct json_writer *w = output_begin(&o);

    json_str(w, "host", e->host);
    json_str(w, "id", e->host_id);
    json_cstr(w, "version", "envoy");
    json_str_if(w, "envoyVersion", e->version);
    json_str(w, "api", e->record.api);
    json_bool(w, "ready", e->is_serving);
    json_str_if(w, "certificateNotAfter", e->certificate_end);
    json_array(w, "problems");
    for (const struct local_envoy_problem *p = e->problems; p; p = p->next)
        json_str(w, NULL, problem_sentence(p, a));
    json_end(w);
    output_end(&o);
}

static int print_page(const struct args *args, bool is_json, int64_t wait_ms)
{
    int64_t until_ms = screen_now_ms() + wait_ms;
    struct local_envoy e;
    struct arena a;

    arena_init(&a);
    e = local_envoy_read(args, &a);
    while (!e.is_serving && screen_now_ms() < until_ms) {
        (void)screen_wait(POLL_MS); /* nothing is printed yet */
        e = local_envoy_read(args, &a);
    }
    if (is_json)
        print_json(&e, &a);
    else
        print_text(&e, &a);
    arena_done(&a);
    /* Nothing on this host judges the traffic. */
    return e.problems || args_has(args, "check-traffic") ? EXIT_FINDINGS : EXIT_DONE;
}

void envoy_print_status(enum status_place place, const struct status_page *page)
{
    size_t count = 0;

    if (place != STATUS_LAST_NOTES)
        return;
    for (const struct node *n = node_first(page->status, "hosts"); n; n = n->next) {
        if (node_is_true(n, "knowsOneServer") && count++ < HOSTS_NAMED)
            printf("%s%.*s", count == 1 ? "note: " : ", ", STR_ARG(node_text(n, "name")));
    }
    if (count > HOSTS_NAMED)
        printf(" and %zu more hosts", count - HOSTS_NAMED);
    if (count > 0)
        printf(": no second server is known there: give the Envoy a name that leads to all "
               "servers\n");
}

static void check_envoy(struct doctor *d)
{
    const struct local_envoy e = local_envoy_read(d->args, &d->arena);

    if (e.version.n > 0)
        doctor_report(d, DOCTOR_FINE, "envoy", "Envoy %.*s runs", STR_ARG(e.version));
    if (e.is_certificate_valid)
        doctor_report(d, DOCTOR_FINE, "envoy-certificate",
                      "the host's certificate is valid until %s", str_cstr(e.certificate_end));
    for (const struct local_envoy_problem *p = e.problems; p; p = p->next) {
        doctor_report(d, DOCTOR_ERROR, "envoy-problem", "%.*s", STR_ARG(p->text));
        doctor_remedy(d, "%.*s", STR_ARG(p->remedy));
    }
}

const struct other_proxy envoy_proxy = {.name = "Envoy",
                                        .version = "envoy",
                                        .exists = local_envoy_exists,
                                        .status = print_page,
                                        .doctor = check_envoy};
