"""A bank. A transfer moves money completely or not at all, and no money appears or disappears.

raftkv dev --temp --machine examples.bank:Bank
redis-cli -p 7001 deposit alice 100
redis-cli -p 7002 transfer alice bob 30         -> NOACCOUNT there is no bob
redis-cli -p 7003 deposit bob 1
redis-cli -p 7001 transfer alice bob 30
redis-cli -p 7002 balance bob                   -> 31

The first transfer fails after the money has been taken from alice. raftkv then undoes everything that the handler has
changed, on every member.
"""

import raftkv


class Bank(raftkv.Machine):
    accounts: raftkv.Map[str, int]
    transfers: int = 0

    @raftkv.write
    def deposit(self, account: str, amount: int) -> int:
        """Add money to an account, and open the account when it is new. Returns the balance."""
        self._check(amount)
        self.accounts[account] = self.accounts.get(account, 0) + amount
        return self.accounts[account]

    @raftkv.write
    def transfer(self, source: str, target: str, amount: int) -> None:
        """Move money from one account to another."""
        self._check(amount)
        if self.accounts.get(source, 0) < amount:
            raise raftkv.Refused(f"NOFUNDS {source} has less than {amount}")
        self.accounts[source] -= amount
        if target not in self.accounts:
            raise raftkv.Refused(f"NOACCOUNT there is no {target}")
        self.accounts[target] += amount
        self.transfers += 1

    @raftkv.read
    def balance(self, account: str) -> int | None:
        """Return the balance of an account; null when there is no such account."""
        return self.accounts.get(account)

    @raftkv.read
    def total(self) -> int:
        """Return the sum of all accounts."""
        return sum(self.accounts.values())

    def _check(self, amount: int) -> None:
        """Refuse what is no amount. With a limit, all sums fit into a reply: an integer has 64 bits there."""
        if not 0 < amount <= 1_000_000:
            raise raftkv.Refused("an amount must be from 1 to 1000000")
