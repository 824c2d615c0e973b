/* weft server move and weft server upgrade: clients of /v1/storage. They return exit codes. */
#pragma once

struct args;

int server_move(const struct args *a);
int server_upgrade(const struct args *a);
