/* weft server list and weft server remove, which call the API. Each returns an exit code. */
#pragma once

struct args;

int server_list(const struct args *a);
int server_remove(const struct args *a);
