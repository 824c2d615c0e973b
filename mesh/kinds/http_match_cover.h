/* Compares the matches of HTTP rules. */
#pragma once

#include "mesh/kinds/virtual_service.h"

/* Does `wide` certainly take every request that `narrow` takes? */
bool http_match_covers(const struct http_rule_match *wide, const struct http_rule_match *narrow);
