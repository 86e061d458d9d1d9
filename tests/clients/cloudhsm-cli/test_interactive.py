"""Interactive mode, from a pipe and at a terminal."""

import stat

from hsm import run
from terminal import Terminal

LOGIN = "login --username alice --role crypto-user --password alicepassword"


def test_session_keys_last_until_logout(hsm, alice):
    alice.aes("stored")
    code, answers = hsm.cli().script(f"""\ufeff# A comment, with Windows line ends.\r
        {LOGIN}\r

        key generate-asymmetric-pair ec --curve prime256v1 --public-label 'a b' --private-label 'a b' --session --private-attributes sign=true
        crypto sign ecdsa --key-filter "attr.label=a b" --hash-function sha256 --data YQ==
        key generate-symmetric aes --label draft --key-length-bytes 16 --session
        key set-attribute --filter attr.label=draft --name label --value kept
        key list --max-items 3
        key set-attribute --filter attr.label=kept --name token --value true
        key delete --filter attr.token=false attr.class=public-key
        key list --filter attr.token=false
        logout
        {LOGIN}
        key list
        quit
        key list""")
    login, pair, signed, _, _, page, _, _, remaining, logout, _, later = (answer["data"] for answer in answers)
    assert (code, login, logout) == (0, {"username": "alice", "role": "crypto-user"}, "Logout successful")
    assert not pair["private_key"]["attributes"]["token"]
    assert signed["key-reference"] == pair["private_key"]["key-reference"] == remaining["matched_keys"][0]["key-reference"]
    assert [key["attributes"]["label"] for key in page["matched_keys"]] == ["stored", "a b", "a b"]
    assert (page["total_key_count"], remaining["total_key_count"]) == (4, 1) and "next_token" in page
    assert [key["attributes"]["label"] for key in later["matched_keys"]] == ["stored", "kept"]


def test_a_script_continues_after_errors_and_answers_prompts(hsm, alice):
    code, answers = alice.script("""key list
        login --username admin --role admin\nadminpassword
        login --username bob --role crypto-user --password bobpassword
        key list --filter 'unclosed
        user create --username carol --role admin\ncarol's password\ncarol's password
        logout
        login --username carol --role admin --password "carol's password"
        user change-password --username carol --role admin --password newpassword
        user list
        logout
        logout""")
    errors = [answer["data"] for answer in answers if answer["error_code"]]
    assert (code, [answer["error_code"] for answer in answers]) == (1, [1, 0, 1, 1, 0, 0, 0, 0, 0, 0, 1]), errors
    assert [error.split(":")[0] for error in errors] == ["not logged in", "admin is already logged in", "a quotation is not closed", "not logged in"]


def test_a_script_may_be_utf_16(hsm):
    script = "login --username alice --role crypto-user\r\nalicepassword\r\nkey list --filter attr.label=ü\r\n"
    assert b'"total_key_count": 0' in run("cloudhsm-cli interactive", env=hsm.cli().env, data=script.encode("utf-16")).stdout


def test_a_terminal_has_prompts_completion_and_a_history_without_passwords(hsm, tmp_path):
    env = hsm.cli().env | {"XDG_STATE_HOME": str(tmp_path)}
    with Terminal(["cloudhsm-cli", "interactive"], env) as terminal:
        terminal.expect("^aws-cloudhsm > ")
        terminal.type("login --username bob --role crypto-user\r")
        terminal.secret("Enter password:", "bobpassword")
        assert terminal.answer()["data"]["username"] == "bob"
        assert "bobpassword" not in terminal.screen()
        assert terminal.command("key generate-s\ta\t--lab\ttyped --key-l\t16 --ses\t")["data"]["key"]["attributes"]["label"] == "typed"
        terminal.type("half a line\x03")
        terminal.expect(r"\naws-cloudhsm > ")
        assert terminal.command("logo\t")["data"] == "Logout successful"
        for line, output in [
            ("help key wrap aes-gcm", "--payload-filter"),
            ("alicepassword", "unrecognized subcommand"),
            ("login --username alice --pasword alicepassword", "unexpected argument"),
        ]:
            terminal.type(f"{line}\r")
            terminal.expect(output)
            terminal.expect(r"\naws-cloudhsm > ")
        assert terminal.command(LOGIN)["error_code"] == 0
        terminal.type("\x04")
        assert terminal.process.wait(60) == 0
    history = tmp_path / "casemate/history"
    assert "password" not in history.read_text() and "--label typed" in history.read_text()
    assert stat.S_IMODE(history.stat().st_mode) == 0o600
    with Terminal(["casemate", "interactive"], env) as terminal:
        terminal.expect("^casemate > ")
        terminal.type("\x1b[A\r")
        terminal.secret("Enter password:", "alicepassword")
        terminal.expect(r"alice.*\ncasemate > ")
        terminal.type("quit\r")
        assert terminal.process.wait(60) == 0
