/* The filter for RequestAuthentications. A request without a token passes without an identity; one
 * with any token that is not valid is refused. Replies are those of Envoy. */
#include "proxy/auth/authenticate.h"
#include "proxy/filter/table.h"
#include "proxy/wire/grpc_status.h"

static enum filter_verdict refuse(struct filter_run *run, enum token_status status,
                                  struct filter_answer *answer)
{
    const struct http_head *h = run->chain->head;
    struct stream_info *s = run->chain->info;
    struct str scheme = h->scheme;

    filter_refusal(run, OUTCOME_BAD_TOKEN, token_status_http(status),
                   token_status_http(status) == 403 ? GRPC_PERMISSION_DENIED : GRPC_UNAUTHENTICATED,
                   answer);
    answer->body = token_status_text(status);
    /* the scheme of the first client, if agents are in between */
    (void)http_get(h, STR("x-forwarded-proto"), &scheme);
    http_add(&answer->head, STR("www-authenticate"),
             arena_printf(s->arena, "Bearer realm=\"%.*s://%.*s%.*s\", error=\"invalid_token\"",
                          STR_ARG(scheme.n ? scheme : STR("http")), STR_ARG(h->authority),
                          STR_ARG(http_path_only(h->path))));
    s->policy = token_status_details(status, s->arena);
    return FILTER_REPLY;
}

static enum filter_verdict begin(struct filter_run *run, struct filter_answer *answer)
{
    struct filter_chain *c = run->chain;
    struct authentication *result = (void *)run->state;
    const struct authenticator a = {.rules = run->instance->config,
                                    .rule_count = run->instance->count,
                                    .now_s = loop_wall_ms(c->worker->loop) / 1000,
                                    .verify = tokens_verify,
                                    .arg = c->worker};
    enum token_status status;

    /* The client's own are gone already; these would be from an authorizer or an extension. */
    authentication_drop_outputs(a.rules, a.rule_count, c->head);
    status = authenticate(&a, c->head, result);
    if (status == TOKEN_KEYS_AWAITED)
        return FILTER_LATER;
    if (status != TOKEN_VALID)
        return refuse(run, status, answer);
    if (result->tokens || c->extensions)
        c->with_tokens = filter_keep_head(c);
    c->info->token = authentication_facts(result);
    authentication_apply(result, c->head);
    return FILTER_CONTINUE;
}

static void on_end(struct filter_run *run)
{
    run->chain->info->token = NULL;
    authentication_done((void *)run->state);
}

const struct filter token_filter = {.name = "token",
                                    .state_bytes = sizeof(struct authentication),
                                    .before_routing = true,
                                    .begin = begin,
                                    .end = on_end};
