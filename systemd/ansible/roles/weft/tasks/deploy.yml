# Restarts a service without failing a call: docs/guides/deploy.md. The hosts take turns by themselves.
- name: Deploy {{ weft_deploy_service }}
  ansible.builtin.command:
    argv: "{{ [weft_program, 'deploy', weft_deploy_service] + weft_deploy_arguments + ['--'] + weft_deploy_command }}"
  changed_when: true
