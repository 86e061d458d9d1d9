"""docs/operate/lost-host.md, from the operator's own machine. The `installed` fixture has followed the installation page in the same way."""

from manual import LOST_HOST, block


def test_a_lost_host_comes_back_on_an_empty_machine(host, empty):
    host.is_backed_up()
    # The empty machine's time has stood still since its snapshot.
    empty.reboot()
    host.hand_over(empty)
    empty.run_remotely(block(LOST_HOST, "apt-get install"))
    empty.run_remotely(block(LOST_HOST, "chown"))
    seal, restore, start = block(LOST_HOST, "restore all").replace("--passphrase", "--tpm").splitlines()

    assert "Seal this host before you restore" in empty.run("casemate-cloud status", succeeds=False)
    assert "the backup's host was sealed" in empty.run_remotely(restore, succeeds=False)

    empty.turn_swap_off()
    empty.run_remotely(f"{seal}\n{restore}\n{start}")
    empty.assert_decrypts()
    empty.is_backed_up()
    empty.run_remotely(block(LOST_HOST, "deletions resume"))
    empty.assert_is_safe_without_the_key()
