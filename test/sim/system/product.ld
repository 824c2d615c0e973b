/* Gathers the product's variables, of which each simulated process has a copy. Copying takes time,
 * so the large caches of passwords, which no history uses, are left out. */
SECTIONS {
    product_variables : {
        EXCLUDE_FILE(*/passwords.o) *(.data .data.rel .data.rel.local .bss)
    }
}
