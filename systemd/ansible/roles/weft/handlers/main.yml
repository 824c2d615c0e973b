- name: Grant the weft services
  ansible.builtin.command:
    argv: "{{ [weft_program, 'host', 'grant', weft_name] + weft_grants }}"
  delegate_to: "{{ weft_server_host }}"
  when: weft_server_host | length > 0 and weft_grants | length > 0 and weft_member.stat.exists

- name: Restart the weft agent
  ansible.builtin.systemd:
    name: weft-agent
    state: restarted
  when: weft_started is not changed

- name: Reload the weft agent
  ansible.builtin.systemd:
    name: weft-agent
    state: reloaded
  when: weft_started is not changed
