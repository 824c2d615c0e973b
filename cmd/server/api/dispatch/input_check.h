/* The check of a request against its row in the table of routes, which every handler may rely on.
 *
 * A route that changes something gets only the parameters and members that it describes, with
 * values of their types. Handlers check what depends on other values or on the state. Of a GET,
 * only the names of the parameters are checked, and a body is ignored.
 */
#pragma once

#include "cmd/server/api/call/api_call.h"

/* Set c->body, and have the response warn of empty values. Returns false after refusing. */
bool input_check(struct api_call *c);
