/* Finds requests that wait on a silent connection and would be served sooner by another endpoint.
 * exchange.c repeats them if their retry policy allows it; all others keep waiting.
 */
#include "proxy/http/exchange_parts.h"
#include "proxy/upstream/health/gone.h"
#include "proxy/wire/silence.h"

#define WAITED_MS 1000
#define SLACK_MS  250 /* for an acknowledgement that was in flight when the request was sent */

/* A request that was sent after the last sign of life counts as a new call. */
static bool should_move(struct exchange *x, int64_t waited_ms)
{
    const struct attempt *a = x->attempt;
    int64_t silent_ms = io_silent_ms(&a->stream->codec->io);
    const struct cluster_view *v = silent_ms > 0 ? worker_view(x->worker, x->info.cluster) : NULL;

    return v && (waited_ms <= silent_ms + SLACK_MS || gone_is_reported(v, &a->to.addr)) &&
           gone_has_alternative(v, &a->to.addr, exchange_now(x));
}

void exchanges_check_silence(struct worker *w)
{
    for (struct list_node *at = w->unanswered.next; at != &w->unanswered; at = at->next) {
        struct exchange *x = CONTAINER(at, struct exchange, unanswered);
        struct attempt *a = x->attempt;
        int64_t waited_ms;

        if (x->state != EXCHANGE_AWAIT || !a->to.endpoint || a->stream->codec == &codec_dead)
            continue;
        waited_ms = exchange_now(x) - a->started_ms;
        a->is_silent = waited_ms >= WAITED_MS && should_move(x, waited_ms);
        if (a->is_silent)
            task_wake(&x->task, EXCHANGE_NOTE_GO);
    }
}
