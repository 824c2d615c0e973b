#!/bin/sh
# Prints those of the flags below with which the compiler works for its target. weft and mbedTLS are built with them.
#
#   systemd/hardening.sh COMPILER...
#
# The first zeroes stack variables. The others mark the targets of indirect branches, on x86-64 and on arm64.
#
# Debian 12's gcc accepts the first, but then clears data instead of the padding that follows an array of structs (see GCC
# bug 115527). That destroys keys in struct etcd_key. The probe has its layout, and need not run on this machine.
probe='
struct key { unsigned char bytes[33]; };
struct keys { struct key first, others[16]; long count; };
void miscompiled(void);
void probe(struct keys *from)
{
    from->others[0].bytes[0] = 1;
    struct { long before; struct keys keys; } copy = {1, *from};
    int is_lost = copy.keys.others[0].bytes[0] == 0;
    if (__builtin_constant_p(is_lost) && is_lost)
        miscompiled();
}'
for flag in -ftrivial-auto-var-init=zero -fcf-protection=full -mbranch-protection=standard; do
    code=$(echo "$probe" | "$@" -O2 -Werror $flag -S -x c -o - - 2>/dev/null) || continue
    case $code in *miscompiled*) ;; *) printf '%s ' $flag ;; esac
done
