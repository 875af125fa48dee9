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
        # index at 2 and its entries from 4. The number of entries depends on QEMU's version, so each queue gets 32 KiB, which is enough
        # for 1024. These are their segments.
        .set    stats, 0x2000
        .set    rx, 0x2800
        .set    tx, 0x3000
        .set    stats_rings, 0x8580     # the segments of a queue's two rings
        .set    rx_rings, 0x8584
        .set    tx_rings, 0x8588
        .set    AVAILABLE, 0
        .set    USED, 2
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
        .set    SIZE, 12
        .set    SELECT, 14
        .set    NOTIFY, 16
        .set    STATUS, 18
        .set    CONFIG, 20

        .macro  write register, value, through=%ax      # the device is in %bp
        lea     \register(%bp), %dx
        mov     $\value, \through
        out     \through, %dx
        .endm
        .macro  queue number, segment, rings            # returns its descriptors in %fs, and their number in %cx
        write   SELECT, \number
        mov     $\segment, %bx
        mov     $\rings, %si
        call    start_queue
        .endm
        .macro  index rings, ring                       # makes %fs:2 the index of this ring
        mov     \rings + \ring, %fs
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
        zero    card, 0x8600
        mov     $0x1002, %cx
        call    find
        jc      1f
        mov     %bp, balloon
        write   FEATURES, 2, %eax       # the queue for statistics
        queue   2, stats, stats_rings
        movw    $statistic, %fs:0
        movw    $10, %fs:8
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
        queue   1, tx, tx_rings
        movw    $answer, %fs:0
        movw    $HEADER + 60, %fs:8
        queue   0, rx, rx_rings
        mov     rx_rings + AVAILABLE, %gs
        xor     %si, %si
        mov     $4, %di
        xor     %ax, %ax
3:      call    buffer
        mov     %bx, %fs:(%si)
        movw    $2048, %fs:8(%si)
        movw    $2, %fs:12(%si)         # the device writes to it
        add     $16, %si
        mov     %ax, %gs:(%di)
        add     $2, %di
        inc     %ax
        loop    3b
        movw    $8, %gs:2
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

# Empties the selected queue at the segment in %bx, gives it to the device, and stores the segments of its rings at %si.
start_queue:
        mov     %bx, %es
        xor     %al, %al
        zero    0, 0x8000
        push    %ds
        pop     %es
        lea     SIZE(%bp), %dx
        in      %dx, %ax
        mov     %ax, %cx
        add     %bx, %ax                # a descriptor has 16 bytes, like a step from one segment to the next
        mov     %ax, AVAILABLE(%si)
        or      $0xff, %al              # the next page
        inc     %ax
        mov     %ax, USED(%si)
        movzbl  %bh, %eax
        lea     PAGE(%bp), %dx
        out     %eax, %dx
        mov     %bx, %fs
        ret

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
        index   stats_rings, USED       # QEMU asks by returning the buffer
        mov     %fs:2, %ax
        index   stats_rings, AVAILABLE
        cmp     %fs:2, %ax
        jne     1f
        incw    %fs:2
        write   NOTIFY, 2
1:      mov     card, %bp
        test    %bp, %bp
        jz      2f
        mov     received, %ax
        index   rx_rings, USED
        cmp     %fs:2, %ax
        je      2f
        call    buffer
        call    arp
        incw    received
        index   rx_rings, AVAILABLE
        incw    %fs:2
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
        index   tx_rings, USED          # QEMU may still read the last answer
        mov     %fs:2, %ax
        index   tx_rings, AVAILABLE
        cmp     %fs:2, %ax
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
send:   index   tx_rings, AVAILABLE
        incw    %fs:2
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
