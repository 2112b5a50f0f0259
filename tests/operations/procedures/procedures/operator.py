"""The procedures of docs/operate/backup.md and docs/operate/upgrade.md."""

import json
import random
import shutil
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from conformance.expect import Json, until

from .promises import WEBHOOK, Promises
from .site import PATIENCE, Node, Site


class Operator:
    """Each procedure of `ROUND` ends with a cluster in which all of `site.nodes` are voters."""

    def __init__(self, owner: ExitStack, site: Site, choices: random.Random, newest: str) -> None:
        """`newest` is the program that the next upgrade or disaster installs."""
        self._site, self._choices, self._newest = site, choices, newest
        # Each backup with the ids of its members.
        self._backups: dict[Path, set[int]] = {}
        self._start_all()
        self.promises = Promises(owner, site, choices)
        self.back_up()

    def add_node(self) -> None:
        node = self._site.new_node()
        self._site.start(node)
        self._promote(node)

    def remove_node(self) -> None:
        if len(self._site.nodes) <= 3:
            self.add_node()
        node = self._choices.choice(self._site.nodes)
        self._remove(node)
        self._site.lose_disks([node])

    def lose_one_disk_and_replace_the_node(self) -> None:
        site, node = self._site, self._choices.choice(self._site.nodes)
        self.back_up()  # All nodes of its configuration and of an older backup can be gone.
        site.lose_disks([node])
        if site.program == self._newest:
            # An easy mistake, which would begin a second cluster.
            site.insist("list")
            refused = site.attempt("restore", list(self._backups)[-1], "--config", node.config)
            assert refused.returncode != 0, "a restore has succeeded while a majority serves"
            assert "majority" in refused.stderr, refused.stderr
        self._remove(node)
        self.add_node()

    def upgrade(self) -> None:
        site = self._site
        site.program, leader = self._newest, self._status()["leader_id"]
        for node in sorted(site.nodes, key=lambda node: node.id == leader):
            site.stop(node)
            site.start(node)
            until(partial(site.passes, node, "readyz"), patience=PATIENCE)
        self.back_up()
        site.insist("cluster", "upgrade")
        status = self._status()
        assert status["feature_level"] == status["newest_feature_level"], status

    def back_up(self) -> None:
        path = self._site.backups / f"manual-{len(self._backups)}.backup"
        self._site.insist("backup", path, *self._choices.choice([[], ["--history"]]))
        self._backups[path] = {node.id for node in self._site.nodes}

    def lose_all_disks_but_one_and_recover(self) -> None:
        site = self._site
        survivor = self._choices.choice(site.nodes)
        site.insist("list", on=survivor)  # It has kept up, so nothing may be lost.
        site.lose_disks([node for node in site.nodes if node is not survivor])
        site.stop(survivor)
        old = survivor.data.rename(f"{survivor.data}.old")
        self._begin_again(survivor, "recovered", "recover", old)
        shutil.rmtree(old)

    def lose_a_majority_and_restore(self) -> None:
        site = self._site
        if not self._usable_backups():
            self.back_up()
        site.lose_disks(self._choices.sample(site.nodes, len(site.nodes) // 2 + 1))
        for node in site.nodes:
            site.stop(node)
        site.lose_disks(site.nodes)  # The others are moved away.
        backup, node = self._choices.choice(self._usable_backups()), self._choices.choice(site.nodes)
        self._begin_again(node, "restored", "restore", backup)

    def lose_all_disks_and_restore_from_the_folder(self) -> None:
        site, cluster = self._site, self._status()["header"]["cluster_id"]
        self.back_up()
        self.promises.change()
        site.lose_disks(site.nodes)
        site.program = self._newest
        if site.has_backup_dir:  # The nodes restart by themselves, as with systemd.
            for node in site.nodes:
                site.start(node)
            for node in site.nodes:
                until(partial(site.passes, node, "livez"), patience=PATIENCE)
            assert site.attempt("list", "--timeout", "3s").returncode != 0, "an empty cluster serves"
        node = self._choices.choice(site.nodes)
        site.stop(node)
        self._begin_again(node, "restored", "restore", site.backups, "--cluster-id", cluster)

    ROUND = (
        add_node,
        remove_node,
        lose_one_disk_and_replace_the_node,
        upgrade,
        back_up,
        lose_all_disks_but_one_and_recover,
        lose_a_majority_and_restore,
        lose_all_disks_and_restore_from_the_folder,
    )

    def _usable_backups(self) -> list[Path]:
        """Those with a member that still exists. Any other needs a new `cluster.members`."""
        ids = {node.id for node in self._site.nodes}
        return [path for path, members in self._backups.items() if members & ids]

    def _begin_again(self, first: Node, verb: str, *command: object) -> None:
        site = self._site
        site.program = self._newest
        summary = json.loads(site.run(*command, "--config", first.config, "--json"))
        if not site.has_backup_dir and "join = " in first.config.read_text():
            site.start(first)
            until(partial(site.passes, first, "livez"), patience=PATIENCE)
        self._start_all()
        for node in site.nodes:
            self._promote(node)
        self.promises.began_again(verb, summary)
        site.insist("webhook", "resume", WEBHOOK)

    def _start_all(self) -> None:
        nodes = self._site.nodes
        for node in self._choices.sample(nodes, len(nodes)):
            self._site.start(node)
        for node in nodes:
            until(partial(self._site.passes, node, "readyz"), patience=PATIENCE)

    def _promote(self, node: Node) -> None:
        def is_voter() -> bool:
            members = self._status()["members"]
            if any(member["node_id"] == node.id and member["voter"] for member in members):
                return True
            # It is refused until the node has caught up.
            self._site.attempt("cluster", "promote", node.id)
            return False

        until(is_voter, patience=PATIENCE)

    def _remove(self, node: Node) -> None:
        def is_removed() -> bool:
            self._site.attempt("cluster", "remove", node.id)
            return all(member["node_id"] != node.id for member in self._status()["members"])

        self._site.nodes.remove(node)
        until(is_removed, patience=PATIENCE)

    def _status(self) -> Json:
        """That of a node with a majority."""
        statuses = self._site.insist("cluster", "status")
        return max(
            statuses, key=lambda status: (status.get("has_quorum", False), status.get("applied_index", 0))
        )
