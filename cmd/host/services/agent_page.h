/* JSON pages of the agent, for commands that go on if it does not answer or lacks the page. */
#pragma once

#include "cmd/cli/call.h"

#define AGENT_SOCKET_FLAG                                                                          \
    {"socket", 's', FLAG_TEXT, "PATH",                                                             \
     "The agent's socket (default /run/weft/agent.sock, or $WEFT_AGENT_SOCKET)."}

/* Get a page, or post `body` to it. Returns NULL after any failure, and prints nothing. */
const struct node *agent_page_try(const struct args *a, struct str path, struct str body,
                                  struct arena *arena);
