#include "cmd/ctl/diagnose/explain_flag.h"

#include <stdio.h>

#include "cmd/cli/output.h"
#include "proxy/telemetry/outcome.h"

static const struct flag_help {
    unsigned flag;
    const char *meaning, *remedy;
} helps[] = {
    {RF_UH, "The destination has no endpoint.",
     "Look for instances that are unhealthy, drained or away, and for a subset whose labels select "
     "none: weft get endpoints on the server."},
    {RF_UT, "The endpoint did not respond in time.",
     "Compare timeout and perTryTimeout of the VirtualService with the latency in weft top."},
    {RF_LR, "The agent reset the connection itself.",
     "weft failures --all on the server gives the reason."},
    {RF_UR, "The endpoint reset the stream.", "Read the log of the application."},
    {RF_UF, "The connection to the endpoint failed.",
     "Check that the application runs and listens on the registered port, that no firewall is in "
     "the way, and that both sides agree on TLS: weft doctor on that host, weft explain CALLER "
     "SERVICE on the server."},
    {RF_UC, "The endpoint closed the connection before its response was complete.",
     "Check whether the application crashed, or closes idle connections sooner than idleTimeout of "
     "the DestinationRule."},
    {RF_UO, "A limit on connections, requests or retries to the destination was reached.",
     "Raise connectionPool of the DestinationRule, or add instances."},
    {RF_NR, "No route or listener matches.",
     "Check the Host header and the matches of the VirtualService, and whether a STRICT port was "
     "called without mutual TLS: weft explain CALLER SERVICE on the server."},
    {RF_DC, "The client closed the connection before the response was complete.",
     "Compare the client's own timeout with the latency in weft top."},
    {RF_URX, "All attempts that the route allows have failed.",
     "The other flags, and weft explain REQUEST-ID, say why."},
    {RF_SI, "Nothing was sent in either direction for too long.",
     "Find the side that stalled: weft explain REQUEST-ID."},
    {RF_IH, "The headers of the request could not be evaluated.",
     "Simplify the regular expressions of the route."},
    {RF_DPE, "The client's request is not valid HTTP.",
     "If the client speaks another protocol, declare the port as tcp."},
    {RF_UPE, "The endpoint's response is not valid HTTP.",
     "Check that the protocol of the port is the one that the application speaks."},
    {RF_NC, "The route's destination does not exist.",
     "Check its host, port and subset: weft analyze on the server."},
    {RF_UDO, "The agent is overloaded, and refused the request.",
     "See weft status on that host; give it more workers or memory."},
    {RF_DI, "A rule delayed the request on purpose.", "See fault.delay of the VirtualService."},
    {RF_FI, "A rule failed the request on purpose.", "See fault.abort of the VirtualService."},
    {RF_DT, "The connection or request reached its longest duration.",
     "weft failures --all on the server gives the reason."},
    {RF_RL, "A rate limit refused the request.", "See weft get ratelimits -A on the server."},
    {RF_UAEX, "An external authorizer refused the request, or did not answer.",
     "Read the log of the provider that the CUSTOM AuthorizationPolicy names."},
    {RF_FO, "A filter failed, and the request went on without it.",
     "weft status names the extension or authorizer."},
};

static const struct flag_help *find_help(struct str word)
{
    char text[RESPONSE_FLAGS_TEXT];

    for (size_t i = 0; i < COUNT(helps); i++) {
        if (str_eq_nocase(word, str_from(response_flags_format(helps[i].flag, text))) ||
            str_eq(word, str_from(response_flags_format_long(helps[i].flag, text, sizeof(text)))))
            return &helps[i];
    }
    return NULL;
}

const char *explain_flag_remedy(struct str flags)
{
    struct str word;

    while (str_next(&flags, ',', &word)) {
        const struct flag_help *h = find_help(word);

        if (h && h->flag != RF_URX)
            return h->remedy;
    }
    return NULL;
}

static void print_help(const struct flag_help *h)
{
    char name[RESPONSE_FLAGS_TEXT], long_name[RESPONSE_FLAGS_TEXT];

    output_text("%s (%s): %s\n", response_flags_format(h->flag, name),
                response_flags_format_long(h->flag, long_name, sizeof(long_name)), h->meaning);
    for (enum outcome o = 0; o < OUTCOMES; o++) {
        if (outcome_flag(o) == h->flag && outcome_status(o))
            output_text("  %u  %s\n", outcome_status(o), outcome_text(o));
        else if (outcome_flag(o) == h->flag)
            output_text("  -    %s\n", outcome_text(o));
    }
    output_text("%s\n", h->remedy);
}

static void write_help(const struct flag_help *h, struct json_writer *w)
{
    char text[RESPONSE_FLAGS_TEXT];

    json_object(w, NULL);
    json_cstr(w, "flag", response_flags_format(h->flag, text));
    json_cstr(w, "name", response_flags_format_long(h->flag, text, sizeof(text)));
    json_cstr(w, "meaning", h->meaning);
    json_cstr(w, "remedy", h->remedy);
    json_array(w, "reasons");
    for (enum outcome o = 0; o < OUTCOMES; o++) {
        if (outcome_flag(o) == h->flag)
            json_cstr(w, NULL, outcome_text(o));
    }
    json_end(w);
    json_end(w);
}

int explain_flag_run(const struct args *a)
{
    const struct flag_help *found[COUNT(helps)];
    struct str rest = str_from(a->rest[0]), word;
    struct output_object o;
    struct json_writer *w;
    size_t count = 0;

    while (str_next(&rest, ',', &word)) {
        if (count == COUNT(found) || !(found[count++] = find_help(word)))
            return -1;
    }
    args_warn(a, "method path header token agent socket context", "with a response flag");
    if (!output_is_json(a)) {
        for (size_t i = 0; i < count; i++) {
            printf("%s", i ? "\n" : "");
            print_help(found[i]);
        }
        return EXIT_DONE;
    }
    w = output_begin(&o);
    json_array(w, "items");
    for (size_t i = 0; i < count; i++)
        write_help(found[i], w);
    json_end(w);
    output_end(&o);
    return EXIT_DONE;
}

void explain_flag_page(struct buf *out)
{
    char flag[RESPONSE_FLAGS_TEXT];

    buf_adds(out, "# Response flags and details\n\n`weft explain FLAG` prints the same "
                  "descriptions. See also [Responses of the "
                  "proxy](../guides/troubleshooting.md#responses-of-the-proxy).\n\n"
                  "## Flags\n\n| Flag | Meaning | What to do |\n|---|---|---|\n");
    for (size_t i = 0; i < COUNT(helps); i++)
        buf_printf(out, "| %s | %s | %s |\n", response_flags_format(helps[i].flag, flag),
                   helps[i].meaning, helps[i].remedy);
    buf_adds(out, "\n## Details\n\nA row with a status is a response of the proxy itself.\n\n"
                  "| Details | Flag | Status | Reason | Body |\n|---|---|---|---|---|\n");
    for (enum outcome o = OUTCOME_NONE + 1; o < OUTCOMES; o++) {
        buf_printf(out, "| `%s` | %s | ", outcome_details(o),
                   response_flags_format(outcome_flag(o), flag));
        if (outcome_status(o))
            buf_printf(out, "%u", outcome_status(o));
        buf_printf(out, " | %s | %s |\n", outcome_text(o), outcome_body(o));
    }
    buf_adds(out, "\nWritten by `make reference` from the table of outcomes.\n");
}
