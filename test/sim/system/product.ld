/* Gathers the product's variables, of which each simulated process has a copy. Copying takes time,
 * so the caches of passwords and of recent log lines, which no history reads, are shared. */
SECTIONS {
    product_variables : {
        EXCLUDE_FILE(*/passwords.o */log_recent.o) *(.data .data.rel .data.rel.local .bss)
    }
}
