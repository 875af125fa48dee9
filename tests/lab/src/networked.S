# Drivers for a guest on the guests' network. It answers ARP requests for its address, which is the last four bytes of its MAC address, and
# QEMU's requests for the statistics of its balloon. Both are legacy virtio devices, which it polls at each tick of the timer.
#
# Further keys: h hangs with interrupts off, i stops the counter.
#
# The assembler reads `guest.S` after this file. Both together do not fit into a boot sector, so this one loads the rest.

        .code16
        .set    NETWORKED, 1
        .set    frames, 0x1000          # 8 buffers of 2 KiB
        # A queue has its descriptors, then the ring of available buffers, and on the next page the ring of used buffers. Each ring has its
        # index at 2 and its entries from 4. QEMU's queues have 128 entries for the balloon, and 256 for the card.
        .set    stats, 0x5000
        .set    stats_available, stats + 0x800
        .set    stats_used, stats + 0x1000
        .set    rx, 0xa000
        .set    rx_available, rx + 0x1000
        .set    rx_used, rx + 0x2000
        .set    tx, 0xd000
        .set    tx_available, tx + 0x1000
        .set    tx_used, tx + 0x2000
        .set    card, 0x8500            # the first port of each device, or 0
        .set    balloon, 0x8502
        .set    received, 0x8504
        .set    idle, 0x8506
        .set    mac, 0x8508
        .set    statistic, 0x8510       # zeros say that nothing was swapped in
        .set    answer, 0x8520
        .set    HEADER, 10              # virtio's bytes before each frame
        # Registers, from the first port.
        .set    FEATURES, 4
        .set    PAGE, 8
        .set    SELECT, 14
        .set    NOTIFY, 16
        .set    STATUS, 18
        .set    CONFIG, 20

        .macro  write register, value, through=%ax      # the device is in %bp
        lea     \register(%bp), %dx
        mov     $\value, \through
        out     \through, %dx
        .endm
        .macro  queue number, address
        write   SELECT, \number
        write   PAGE, (\address>>12), %eax
        .endm
        .macro  zero from, to
        mov     $\from, %di
        mov     $\to - \from, %cx
        rep stosb
        .endm
        .macro  copy from, bytes                        # to %di
        lea     \from, %si
        mov     $\bytes, %cx
        rep movsb
        .endm

_start: xor     %ax, %ax
        mov     %ax, %ds
        mov     $program, %si
        mov     $0x4200, %ax
        int     $0x13
        ljmp    $0, $begin
program:
        .byte   16, 0                   # 8 sectors to 0x9000, from sector 10
        .word   8, 0x9000, 0
        .long   10, 0
        .org    510
        .word   0xaa55
        .org    10 * 512

start_devices:
        cld
        xor     %al, %al                # a reboot keeps the memory
        zero    stats, stats_used + 0x800       # the stack follows
        zero    card, 0x8600
        zero    rx, 0x10000
        mov     $0x1002, %cx
        call    find
        jc      1f
        mov     %bp, balloon
        write   FEATURES, 2, %eax       # the queue for statistics
        queue   2, stats
        movw    $statistic, stats
        movw    $10, stats + 8
        write   STATUS, 7, %al          # the driver is ready
1:      mov     $0x1000, %cx
        call    find
        jc      4f
        mov     %bp, card
        write   FEATURES, 0x20, %eax    # the card has a MAC address
        lea     CONFIG(%bp), %dx
        mov     $mac, %di
        mov     $6, %cx
2:      insb
        inc     %dx
        loop    2b
        queue   0, rx
        queue   1, tx
        movw    $answer, tx
        movw    $HEADER + 60, tx + 8
        mov     $rx, %si
        mov     $rx_available + 4, %di
        xor     %ax, %ax
3:      call    buffer
        mov     %bx, (%si)
        movw    $2048, 8(%si)
        movw    $2, 12(%si)             # the device writes to it
        add     $16, %si
        stosw
        inc     %al
        jnz     3b
        movw    $8, rx_available + 2
        write   STATUS, 7, %al
        write   NOTIFY, 0
        mov     $answer + HEADER, %di   # a gratuitous ARP request, or the switch would keep the port of its last host for minutes
        copy    everyone, 6
        copy    mac, 6
        copy    request, 10
        copy    mac, 6
        copy    mac+2, 4
        copy    everyone, 6
        copy    mac+2, 4
        call    send
4:      ret
everyone:
        .fill   6, 1, 0xff
request:
        .byte   8, 6, 0, 1, 8, 0, 6, 4, 0, 1

# Resets the virtio device with the PCI id in %cx, and returns its first port in %bp. Sets the carry flag if there is none.
find:   mov     $0xb102, %ax
        mov     $0x1af4, %dx
        xor     %si, %si
        int     $0x1a
        jc      1f
        mov     $0xb10c, %ax            # its command register: ports, memory and DMA, but no interrupts
        mov     $4, %di
        mov     $0x407, %cx
        int     $0x1a
        mov     $0xb109, %ax            # its first base address
        mov     $0x10, %di
        int     $0x1a
        mov     %cx, %bp
        and     $~3, %bp
        write   STATUS, 0, %al
        write   STATUS, 3, %al          # it has a driver
1:      ret

# Returns in %bx the buffer for the frame with the number in %ax. QEMU fills the buffers in order.
buffer: mov     %ax, %bx
        and     $7, %bx
        shl     $11, %bx
        add     $frames, %bx
        ret

poll_devices:
        mov     balloon, %bp
        test    %bp, %bp
        jz      1f
        mov     stats_used + 2, %ax     # QEMU asks by returning the buffer
        cmp     stats_available + 2, %ax
        jne     1f
        incw    stats_available + 2
        write   NOTIFY, 2
1:      mov     card, %bp
        mov     received, %ax
        cmp     rx_used + 2, %ax
        je      2f
        call    buffer
        call    arp
        incw    received
        incw    rx_available + 2
        write   NOTIFY, 0
        jmp     1b
2:      ret

# Answers the frame at %bx, if it asks for this guest.
arp:    add     $HEADER, %bx
        cmpw    $0x0608, 12(%bx)
        jne     1f
        cmpb    $1, 21(%bx)             # a request
        jne     1f
        mov     mac + 2, %eax
        cmp     38(%bx), %eax
        jne     1f
        mov     tx_used + 2, %ax        # QEMU may still read the last answer
        cmp     tx_available + 2, %ax
        jne     1f
        mov     $answer + HEADER, %di
        copy    6(%bx), 6
        copy    mac, 6
        copy    12(%bx), 9
        mov     $2, %al                 # a reply
        stosb
        copy    mac, 6
        copy    mac+2, 4
        copy    22(%bx), 10
send:   incw    tx_available + 2
        write   NOTIFY, 1
1:      ret

further_keys:
        cmp     $'h', %al
        je      hang
        cmp     $'i', %al
        jne     1f
        movb    $1, idle
1:      ret
hang:   cli
        hlt
        jmp     hang
