/* Scripts of TrafficExtensions on the way of requests, with the functions that Envoy's Lua filter
 * gives them.
 *
 * Flow:      each worker has a script of its own for each extension (script.h): globals
 *            last from request to request, and no two workers share them. envoy_on_request and
 *            envoy_on_response run as coroutines, which leave when they wait for a body or a call
 *            (cmd/modules/extensions/proxy/extension.h).
 * Errors:    an error of the script is logged, and refuses the message. With "FAIL_OPEN" in
 *            SCRIPT_FAIL_STRATEGY it passes with the flag FO. A limit always refuses it: otherwise
 *            a caller could bypass the script with large input.
 * Threads:   the worker's.
 * Source:    Envoy, "Lua filter", stream handle API.
 */
#pragma once

#include "cmd/modules/extensions/proxy/extension.h"

extern const struct extension_engine lua_engine;

/* Free the scripts that no listener uses any more. */
void lua_trim(struct worker *w);
void lua_done(struct worker *w);
