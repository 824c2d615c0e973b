/* The reason of a drain, which commands and both daemons check alike. */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/str.h"

/* Limit (Hosts): Length of the reason of a drain. If exceeded: The drain is refused. */
#define DRAIN_REASON_BYTES 400u

int drain_check_reason(struct str reason, struct err *err) MUST_USE;
