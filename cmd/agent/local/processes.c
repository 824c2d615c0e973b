#include "cmd/agent/local/processes.h"

#include <unistd.h>

#include "cmd/agent/capture/backstop.h"
#include "cmd/agent/capture/keeper.h"
#include "cmd/agent/restart/handover.h"
#include "cmd/agent/restart/master.h"
#include "cmd/agent/restart/predecessor.h"
#include "mesh/os/deputy.h"
#include "mesh/os/launcher.h"

#define PREDECESSOR_REASON "serves the connections that were open when the agent was restarted"

static const char *release_of(const struct predecessor *x)
{
    return *x->release ? x->release : "unknown";
}

static void write_process(struct json_writer *w, pid_t pid, const char *name, const char *release,
                          const char *reason)
{
    if (pid == 0)
        return;
    json_object(w, NULL);
    json_int(w, "pid", pid);
    json_cstr(w, "name", name);
    json_cstr(w, "release", release);
    json_cstr(w, "reason", reason);
    json_end(w);
}

void processes_json(const struct agent_parts *a, struct json_writer *w, const char *name)
{
    json_array(w, name);
    write_process(w, getpid(), "agent", WEFT_VERSION, "serves new connections");
    write_process(w, master_pid(), "master", WEFT_VERSION,
                  "lets systemd restart the agent without closing connections");
    write_process(w, deputy_pid(), DEPUTY_NAME, WEFT_VERSION,
                  "changes rules and routes for the agent, which has no right to");
    write_process(w, a->state->capture ? capture_keeper(a->state->capture) : 0, KEEPER_NAME,
                  WEFT_VERSION, "maintains the rules of iptables");
    write_process(w, a->backstop ? backstop_holder(a->backstop) : 0, BACKSTOP_HOLDER_NAME,
                  WEFT_VERSION, "keeps the guarded ports closed, also after the agent has stopped");
    write_process(w, launcher_pid(), LAUNCHER_NAME, WEFT_VERSION,
                  "starts health checks outside the filter of system calls");
    for (size_t i = 0; a->handover && i < HANDOVER_PREDECESSORS; i++) {
        const struct predecessor *x = handover_predecessor(a->handover, i);

        if (x)
            write_process(w, x->pid, "earlier agent", release_of(x), PREDECESSOR_REASON);
    }
    json_end(w);
}

void processes_problems(const struct agent_parts *a, struct problems *p)
{
    for (size_t i = 0; a->handover && i < HANDOVER_PREDECESSORS; i++) {
        const struct predecessor *x = handover_predecessor(a->handover, i);

        if (x)
            problems_note(p,
                          "an earlier agent (process %d, release %s) still " PREDECESSOR_REASON
                          ", and ends with the last of them; kill %d closes them",
                          x->pid, release_of(x), x->pid);
    }
}
