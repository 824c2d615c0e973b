/* A certificate for other names is valid, but clients of the former names refuse it. */
#pragma once

#include "cmd/server/change/change.h"

/* Warn of each Credential whose new certificate lacks a name of the stored one. */
void renewal_warn_of_lost_names(struct change *x);
