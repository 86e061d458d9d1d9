"""Callers who repeat a write on one front end, while the other front end changes what that write has read.

A front end presumes rows only for a call that is alone, and pauses after a wrong presumption. So the calls here come in episodes,
each of which waits for that pause to end. Many accounts run their episodes at once.
"""

import random
import time
from concurrent.futures import ThreadPoolExecutor

from serial_model import IN_KEY_POLICY, ROOT
from serial_workload import KEYS, NAMES, OWN_WEIGHTS, PARTNER, REVERSALS, SHARED_KEY, USERS, Workload

# A little more than `PAUSE` in the database crate.
PAUSE_SECONDS = 3.1
# Each write holds its lock this long, so that another can arrive meanwhile.
HOLD_SECONDS = 0.2
SLOW_COMMITS = f"""
    CREATE FUNCTION linger() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep({HOLD_SECONDS}); RETURN NULL; END $$;
    CREATE TRIGGER linger AFTER INSERT ON pending_events EXECUTE FUNCTION linger()
"""
FAST_COMMITS = "DROP FUNCTION linger CASCADE"

SESSIONS = ["AssumeRole", "GetSessionToken"]
OPERATIONS = ["CreateAlias", "CreateGrant", "CreateKey", "TagResource", "UntagResource", *SESSIONS]
# How the other front end interferes: it revokes the caller, makes the same call, or has taken the name long before. Or else it
# does nothing, and the caller runs into a quota.
REVOCATION, SAME_CALL, TAKEN_NAME, QUOTA = KINDS = "revocation", "same call", "taken name", "quota"


class Episodes(Workload):
    def __init__(self, cloud, seed, kinds, overlap_share):
        super().__init__(cloud, seed)
        self.kinds, self.overlap_share = kinds, overlap_share
        self.generator = random.Random(seed)
        self.unrevoked = self.generator.sample([*USERS, PARTNER, IN_KEY_POLICY], len(USERS) + 2)

    def call(self, front_end, operation, caller, key, name, target=None):
        def pick(options):
            return key if options is KEYS else name if options is NAMES else self.generator.choice(options)

        with self.connections() as connections:
            self.perform(connections, front_end, self.generate(operation, caller, pick, target))

    def choose(self, kind):
        """A caller and its operation."""
        if kind != REVOCATION:
            operations = {SAME_CALL: OPERATIONS, TAKEN_NAME: ["CreateAlias"], QUOTA: ["CreateGrant", "CreateKey", *SESSIONS]}
            return ROOT, self.generator.choice(operations[kind])
        caller = self.unrevoked.pop()
        return caller, self.generator.choice(list(OWN_WEIGHTS.get(caller, OPERATIONS)))

    def episode(self, kind):
        generator = self.generator
        own, other = generator.sample(range(2), 2)
        caller, operation = self.choose(kind)
        key, other_key = KEYS if caller == IN_KEY_POLICY else generator.sample(KEYS, 2)
        name, other_name = generator.sample(NAMES, 2)

        if kind == TAKEN_NAME:
            self.call(other, operation, caller, other_key, name)
        # This call leaves the front end with current rows.
        self.call(own, "UntagResource" if operation == "CreateAlias" else operation, caller, key, other_name)
        time.sleep(PAUSE_SECONDS)

        rival = None
        if kind == SAME_CALL:
            rival = operation, ROOT, key, generator.choice([name, other_name])
        elif kind == REVOCATION:
            rival = "PutKeyPolicy" if caller == IN_KEY_POLICY else generator.choice(list(REVERSALS)), ROOT, SHARED_KEY, name, caller

        delay = generator.uniform(0, HOLD_SECONDS) if generator.random() < self.overlap_share else None
        with ThreadPoolExecutor(1) as thread:
            interference = thread.submit(lambda: rival and self.call(other, *rival))
            if delay is None:
                interference.result()
            time.sleep(delay or 0)

            for name_now in [name, *NAMES] if kind == QUOTA else [name]:
                self.call(own, operation, caller, key, name_now)
            interference.result()

    def run(self):
        for kind in self.generator.sample(self.kinds, len(self.kinds)):
            self.episode(kind)
