/* Which requests a limit of a RateLimit counts. */
#pragma once

#include <stdbool.h>

struct limit;
struct stream_info;

bool limit_matches(const struct stream_info *s, const struct limit *l);
