/** The screen and the serial console of a running VM, on whichever host it runs. Both can show secrets, and need an administrator. */

import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import { useEffect, useRef, useState } from "preact/hooks";
import { whyNot } from "./action";
import type { Cluster } from "./cluster";
import { cockpit } from "./cockpit";
import { ask } from "./commands";
import { Button, Card } from "./patternfly";

interface Props {
  cluster: Cluster;
  /** With its prefix. */
  vm: string;
  host: string;
}

export function GuestCards({ cluster, vm, host }: Props) {
  const refused = whyNot(cluster, { asRoot: true });
  if (refused) {
    return (
      <Card title="Screen and serial console">
        <p>{refused}.</p>
      </Card>
    );
  }
  return (
    <div class="guest">
      <Screen key={host} vm={vm} />
      <Serial vm={vm} />
    </div>
  );
}

interface Picture {
  format: string;
  base64: string;
}

/** A picture is taken only on request, because under AppArmor each one makes libvirt reload the VM's profile twice. */
function Screen({ vm }: { vm: string }) {
  const [picture, setPicture] = useState<Picture | Error>();
  const [attempt, setAttempt] = useState(0);
  const [isBusy, setBusy] = useState(true);
  useEffect(() => {
    let isCurrent = true;
    setBusy(true);
    ask<Picture>(["vm", "screenshot", vm], { asRoot: true })
      .then((picture) => (picture.format === "PNG" ? picture : new Error("QEMU on its host is too old to make a picture that browsers can show.")))
      .catch((error: Error) => error)
      .then((picture) => {
        if (!isCurrent) return;
        setPicture(picture);
        setBusy(false);
      });
    return () => {
      isCurrent = false;
    };
  }, [vm, attempt]);
  const refresh = (
    <Button disabledBecause={isBusy && "A picture is being taken"} onClick={() => setAttempt(attempt + 1)}>
      Refresh
    </Button>
  );
  return (
    <Card title="Screen" actions={refresh}>
      {!picture && <p>Taking a picture …</p>}
      {picture instanceof Error ? (
        <p class="note">{picture.message.replace(/^belay: /, "")}</p>
      ) : (
        picture && <img class="screen" alt="The screen of the guest" src={`data:image/png;base64,${picture.base64}`} />
      )}
    </Card>
  );
}

/** Only one user at a time can have a VM's serial console, so it opens on request. */
function Serial({ vm }: { vm: string }) {
  const [session, setSession] = useState(0);
  const [isOpen, setOpen] = useState(false);
  const connect = () => {
    setSession(session + 1);
    setOpen(true);
  };
  return (
    <Card
      title="Serial console"
      actions={isOpen ? <Button onClick={() => setOpen(false)}>Disconnect</Button> : <Button onClick={connect}>Connect</Button>}
    >
      {session === 0 ? (
        <p>Type on the guest’s first serial port. Most guests offer a login there.</p>
      ) : (
        <Session key={session} vm={vm} isOpen={isOpen} onClose={() => setOpen(false)} />
      )}
    </Card>
  );
}

/** One connection. Its text stays when it has closed, because the last line says why. */
function Session({ vm, isOpen, onClose }: { vm: string; isOpen: boolean; onClose: () => void }) {
  const element = useRef<HTMLDivElement>(null);
  const close = useRef<() => void>(undefined);
  useEffect(() => {
    // A guest must not be able to offer links. Without an add-on, it cannot reach the clipboard either.
    const terminal = new Terminal({ fontSize: 13, rows: 24, screenReaderMode: true, linkHandler: { activate() {} } });
    const fit = new FitAddon();
    terminal.loadAddon(fit);
    terminal.open(element.current!);
    const observer = new ResizeObserver(() => fit.fit());
    observer.observe(element.current!);
    const channel = cockpit.channel({
      payload: "stream",
      spawn: ["belay", "vm", "console", vm],
      environ: ["TERM=xterm-256color", "LC_ALL=C.UTF-8"],
      pty: true,
      binary: true,
      superuser: "try",
    });
    let isCurrent = true;
    channel.addEventListener("message", (_, data) => isCurrent && terminal.write(data));
    channel.addEventListener("close", (_, { message }) => {
      if (!isCurrent) return;
      terminal.options.disableStdin = true;
      terminal.write(`\r\n[${message || "Disconnected"}]\r\n`);
      onClose();
    });
    terminal.onData((text) => channel.send(new TextEncoder().encode(text)));
    terminal.focus();
    // With a reason, Cockpit ends the command. Without one, it would only close its input.
    close.current = () => channel.close("terminated");
    return () => {
      isCurrent = false;
      close.current?.();
      observer.disconnect();
      terminal.dispose();
    };
  }, [vm]);
  useEffect(() => void (isOpen || close.current?.()), [isOpen]);
  return <div class="serial" ref={element} />;
}
