- name: Restart the weft agent
  ansible.builtin.systemd:
    name: weft-agent
    state: restarted
  when: weft_member.stat.exists and weft_started | default({}) is not changed

- name: Reload the weft agent
  ansible.builtin.systemd:
    name: weft-agent
    state: reloaded
  when: weft_member.stat.exists and weft_started | default({}) is not changed
