/* The services that have not answered the last request of a gateway. */
#pragma once

#include "cmd/modules/traffic/server/history/history.h"

/* As traffic_list_unanswered(). */
void unanswered_list(const struct history *h, struct map *out);
