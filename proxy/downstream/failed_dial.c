#include "proxy/downstream/failed_dial.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "proxy/http/client.h"
#include "proxy/upstream/balance/pick.h"
#include "proxy/upstream/predial.h"

static void record(struct worker *w, const struct predial_failure *f)
{
    struct client caller = {
        .info = {.kind = LISTENER_OUTBOUND, .remote = f->from, .original = f->to},
        .worker = w,
        .socket = SOCKET_OUTBOUND};
    const struct snap *part = client_snap(&caller);
    const struct snapshot *rules = (part ? part : w->snap)->root;
    const int64_t now_ms = loop_now_ms(w->loop);
    struct stream_info s = {.client = &caller.info,
                            .rules = rules,
                            .listener = snapshot_members(rules),
                            .upstream_host = f->to,
                            .tries = 1,
                            .outcome = f->error == ETIMEDOUT ? OUTCOME_CONNECT_TIMEOUT
                                                             : OUTCOME_CONNECT_FAILED,
                            .started_ms = f->started_ms,
                            .started_wall_ms = loop_wall_ms(w->loop) - (now_ms - f->started_ms),
                            .ended_ms = now_ms,
                            .grpc_status = -1};
    struct series_set series;
    struct endpoint member;
    struct arena arena;

    caller.info.listener = s.listener;
    s.cluster = s.listener ? snapshot_cluster(rules, s.listener->tcp[0].clusters[0].cluster) : NULL;
    if (!s.cluster || !pick_find_dialled(w, s.cluster, &f->to, &member))
        return;
    arena_init(&arena);
    s.arena = &arena;
    s.endpoint = &member;
    s.route = s.listener->tcp[0].name;
    if (f->error != ETIMEDOUT)
        (void)snprintf(s.failure, sizeof(s.failure), "delayed connect error: %s",
                       strerror(f->error));
    series = metrics_series(&w->metrics, SERIES_TCP, &s, true);
    metrics_tcp(&series, 1, 1, 0, 0);
    worker_record_end(w, &s);
    arena_done(&arena);
}

void failed_dial_init(struct worker *w)
{
    predial_init(w, record);
}
