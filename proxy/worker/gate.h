/* Asks the host's firewall about a call that it has not seen as it is, such as one to a virtual
 * address.
 *
 * Flow:      cmd/agent sets the function and the kinds of call that a rule could refuse. Requests
 *            and tunnels ask about the endpoint that they have picked (proxy/http/client.h).
 *            After a change, workers ask about the connections that other agents keep for later
 *            calls, and retire those that may be refused. The kernel then judges the next one.
 * Threads:   `judge` is called on any worker. It is set before `kinds` is, and never changes.
 */
#pragma once

#include <stdatomic.h>

#include "mesh/base/addr.h"

#define GATE_NO_USER UINT32_MAX
/* Limit (Capture): Time for which an open connection may still call its last endpoint after a
 * change of the firewall refuses that. If exceeded: 403. */
#define GATE_GRACE_MS 10000

enum gate_kind { GATE_FROM_HOST, GATE_FROM_CONTAINER, GATE_INBOUND, GATE_KEPT };

struct gate_call {
    enum gate_kind kind;
    struct addr from, called, endpoint;
    uint32_t user; /* of a program of this host */
};

enum gate_answer {
    GATE_ADMITS,
    GATE_REFUSES,
    GATE_REFUSES_FOR_NOW, /* the rules have changed within GATE_GRACE_MS, and may be reloading */
};

typedef enum gate_answer gate_fn(void *arg, const struct gate_call *call);

struct gate {
    atomic_uint kinds;   /* a set of enum gate_kind */
    atomic_uint changes; /* raised when kept connections are to be asked about */
    gate_fn *judge;
    void *arg;
};
