# The configuration of sushy-emulator for one BMC of the lab. The lab defines FOLDER, HOST, LAB_PORT, USER and PASSWORD
# before this text.
#
# The emulator's fake driver only remembers a power state. Here it asks the lab instead, with the same requests as the
# chassis script of ipmi_sim, so that the state is true and a power command really switches the host.
#
# Like a real BMC, it locks its account after failed logins.
import socket
import time

import bcrypt
from sushy_tools.emulator.resources.systems.fakedriver import FakeDriver


def ask(request):
    with socket.create_connection(("127.0.0.1", LAB_PORT), timeout=120) as lab:
        lab.sendall(f"{HOST} {request}\n".encode())
        return lab.makefile().readline().strip()


FakeDriver.get_power_state = lambda _, system: {"power:1": "On", "power:0": "Off"}[ask("get power")]
FakeDriver.set_power_state = lambda _, system, state: ask({"On": "set power 1", "ForceOff": "set power 0"}[state])


class Account:
    """Five failed logins in a row lock it for five minutes, and each further login restarts that time."""

    def __init__(self, check):
        self.check, self.failures, self.locked_until = check, 0, 0.0

    def log_in(self, password, hashed):
        is_locked = time.monotonic() < self.locked_until
        is_accepted = not is_locked and self.check(password, hashed)
        self.failures = 0 if is_accepted else self.failures + 1
        if self.failures >= 5:
            self.locked_until = time.monotonic() + 300
        return is_accepted


# The emulator compares each password through this function.
bcrypt.checkpw = Account(bcrypt.checkpw).log_in

SUSHY_EMULATOR_FAKE_DRIVER = True
SUSHY_EMULATOR_FAKE_SYSTEMS = [{"uuid": "27946b59-9e44-4fa7-8e91-f3527a1ef094", "name": HOST, "nics": []}]
SUSHY_EMULATOR_STATE_DIR = f"{FOLDER}/state"
SUSHY_EMULATOR_SSL_CERT = f"{FOLDER}/certificate"
SUSHY_EMULATOR_SSL_KEY = f"{FOLDER}/key"
SUSHY_EMULATOR_AUTH_FILE = f"{FOLDER}/users"
with open(SUSHY_EMULATOR_AUTH_FILE, "w") as users:
    users.write(f"{USER}:{bcrypt.hashpw(PASSWORD.encode(), bcrypt.gensalt(4)).decode()}\n")
